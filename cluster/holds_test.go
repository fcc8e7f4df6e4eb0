package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

func TestApprovalsSelectHeldStacks(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	stacks := "shop\n  web web:1 monitor=1ms port=8080:80 port=8081:81 port=8082:82"
	r.push("fleet", revision{id: "c1", stacks: stacks})
	r.start(setup{})
	operate := func(op api.Operation) (api.Result, error) {
		op.ID = api.NewRequestID()
		return r.Operate(t.Context(), op)
	}
	source := api.SourceSpec{Name: "fleet", URL: "/srv/fleet", Yes: true}
	if _, err := operate(api.Operation{Kind: api.OpSourceAdd, SourceSpec: &source}); err != nil {
		t.Fatal(err)
	}
	r.status("shop", status.Synced, "")
	for i, name := range []string{"a", "b", "c"} {
		stacks += fmt.Sprintf("\n%s\n  web web:1 port=%d:80", name, 8080+i)
		r.push("fleet", revision{id: name + "2", stacks: stacks})
		r.until(name+" is held", func(v *state.View) bool {
			e, _ := v.Stacks.Get(name)
			return e.Value.Wanted.IsHeld() && v.Sources.Ref("fleet").Value.Accepted.Commit == scenario.Commit(name+"2")
		})
	}
	for _, c := range []struct {
		op      api.Operation
		message string
		held    string
	}{
		{api.Operation{Source: "fleet", Revision: "ff"}, "", "a b c"},
		{api.Operation{Source: "fleet", Revision: "c2"}, "for c", "a b"},
		{api.Operation{Stack: "a", Revision: "a2"}, "for a", "b"},
		{api.Operation{Source: "fleet", Revision: "c2"}, "for b", ""},
	} {
		c.op.Kind = api.OpApprove
		res, err := operate(c.op)
		if (err != nil) != (c.message == "") || !strings.HasSuffix(res.Message, c.message) {
			t.Fatalf("%+v: %q, %v", c, res.Message, err)
		}
		evidence := api.EvidenceIn(r.View(), r.wall())
		var held []string
		for _, concern := range api.Concerns(evidence) {
			if concern.Reason == catalog.PortTakeover {
				held = append(held, concern.Subject)
			}
		}
		if strings.Join(held, " ") != c.held || len(evidence.Sources[0].Waiting) != len(held) {
			t.Fatalf("%+v: concerns of %v; the source lists %v", c, held, evidence.Sources[0].Waiting)
		}
	}
}
