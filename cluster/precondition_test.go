package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const canaryShop = "  web web:%d replicas=2 monitor=1ms canary=1,promote"

func (r *rig) startCanary(version int) {
	r.t.Helper()
	r.merge("fleet", revision{id: fmt.Sprint("c", version), stacks: "shop\n" + fmt.Sprintf(canaryShop, version)})
	r.runs("web:1", fmt.Sprint("web:", version))
}

func TestPromoteAndAbortOnlyTheNamedRevision(t *testing.T) {
	t.Parallel()
	r := startShop(t, bans(), fmt.Sprintf(canaryShop, 1), setup{})
	r.startCanary(2)
	r.startCanary(3)
	for _, kind := range []api.OperationKind{api.OpPromote, api.OpAbort} {
		for _, other := range []string{scenario.Commit("c2"), "main"} {
			if err := r.command(api.Operation{Kind: kind, Revision: other}); api.KindOf(err) != api.Conflict {
				t.Fatalf("%s --revision %s: got %v, want a conflict", kind, other, err)
			}
		}
	}
	r.allows(api.Operation{Kind: api.OpAbort, Revision: scenario.Commit("c3")[:8]})
	r.runs("web:1", "web:1")
	r.startCanary(4)
	r.allows(api.Operation{Kind: api.OpPromote, Full: true, Revision: scenario.Commit("c4")[:8]})
	r.runs("web:4", "web:4")
}

func TestOutdatedPreconditionHoldsNoPauseOrRestart(t *testing.T) {
	t.Parallel()
	const outdated = "0123456789ab"
	r := startShop(t, bans(), fmt.Sprintf(canaryShop, 1), setup{})
	r.startCanary(2)
	for _, kind := range []api.OperationKind{api.OpPromote, api.OpAbort, api.OpRollback} {
		if err := r.command(api.Operation{Kind: kind, Deployment: outdated}); api.KindOf(err) != api.Conflict {
			t.Fatalf("%s: got %v, want a conflict", kind, err)
		}
	}
	r.allows(api.Operation{Kind: api.OpPause, Deployment: outdated})
	res, err := r.Operate(t.Context(), api.Operation{Kind: api.OpPromote, ID: "resume", Stack: "shop"})
	if err != nil || !strings.HasPrefix(res.Message, "resumed") {
		t.Errorf("a promotion after a pause: got %q, %v", res.Message, err)
	}
	r.allows(api.Operation{Kind: api.OpPromote, Full: true})
	r.outcome(state.Deployed)
	r.allows(api.Operation{Kind: api.OpRestart, Deployment: outdated})
	if err := (api.Operation{Kind: api.Stop.Kind, Stack: "shop", Deployment: outdated}).CheckPrecondition(r.View()); err != nil {
		t.Error(err)
	}
}
