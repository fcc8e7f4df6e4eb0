package cluster

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// An older leader would not hold the source.
func TestOmittedSettingNeedsYesWithOldNodes(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.machine("a")
		a.seedLog(t, state.Set("n-old", state.Node{
			Name: "old", Role: state.RoleWorker, Format: 12, SealKey: w.machine("old").key.Public(),
		}))
		a.start()
		time.Sleep(time.Minute)
		add := func(path string, yes bool) api.Operation {
			spec := api.SourceSpec{Name: "apps", URL: "/srv/apps", Path: path, Yes: yes}
			return api.Operation{Kind: api.OpSourceAdd, ID: api.NewRequestID(), SourceSpec: &spec}
		}
		a.do(add("prod", true))
		_, err := a.Operate(t.Context(), add("", false))
		if path := a.View().Sources.Ref("apps").Value.Path; api.KindOf(err) != api.Conflict || path != "prod" {
			t.Fatalf("got the path %q and %v", path, err)
		}
		a.do(add("", true))
	})
}
