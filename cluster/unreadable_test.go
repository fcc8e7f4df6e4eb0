package cluster

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestRecordsOfANewerBuild(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b := a.join("b", state.RoleServer)
		b.until("the log supports records", func(v *state.View) bool { return v.Format >= state.RecordsFormat })
		write := func(changes ...state.Change) {
			t.Helper()
			if _, err := b.Host().Propose(t.Context(), state.Command{Items: []state.Item{changes}}); err != nil {
				t.Fatal(err)
			}
		}
		raw := func(key, data string) state.Change { return state.Set(key, state.Record{Data: json.RawMessage(data)}) }
		unreadable := func() []api.Notice {
			return slices.DeleteFunc(b.Notices(b.View()), func(n api.Notice) bool { return n.ID != catalog.RecordUnreadable })
		}
		hold, scope := state.Holds.Key("shop/user"), team.SecretScopes.Key("token")

		write(raw(hold, `{"reason":{"id":"a","message":""},"until":"noon"}`), raw("future-kind/x", `[1]`))
		write(state.Holds.Set("shop/user", state.Hold{SkipHooks: true}))
		got := string(b.View().Records.Ref(hold).Value.Data)
		if !strings.Contains(got, `"until":"noon"`) || !strings.Contains(got, `"skipHooks":true`) || len(unreadable()) > 0 {
			t.Errorf("after a rewrite the hold is %s, with the notices %v", got, unreadable())
		}

		write(raw(hold, `{"targets":"db"}`), raw(scope, `["shop"]`))
		if all := unreadable(); len(all) != 2 || all[0].Stack != "shop" || !strings.Contains(all[1].Message, scope) {
			t.Errorf("the notices are %+v", all)
		}
		if e, _ := team.SecretScopes.Get(b.View(), "token"); e.Value.Contains(team.Scope{Source: "apps", Stack: "shop"}) {
			t.Error("an unreadable scope does not limit its secret")
		}

		write(state.Holds.Set("shop/user", state.Hold{}), team.SecretScopes.Delete("token", b.View().Records.Ref(scope).Version))
		if all := unreadable(); len(all) > 0 {
			t.Errorf("after the repair the notices are %+v", all)
		}
	})
}
