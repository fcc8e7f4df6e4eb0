package reconcile_test

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestBuildGate(t *testing.T) {
	w := judged(t, "shop\n  web web:1")
	server := state.Node{Platform: "linux/arm64", Block: "10.0.0.0/19"}
	w.put(state.Set("s1", server), state.Set("s2", server))
	in := intake(t, "one", "c2", "shop\n  web web:2")
	spec := &in.Bundle.Stacks[0]
	spec.Approval, spec.Services[0].Main().Builds = true, []manifest.Build{{Context: "sha256:1"}}
	name := reconcile.BuildName("shop", spec.Services[0].Main())
	stack := func() state.Stack { e, _ := w.view().Stacks.Get("shop"); return e.Value }
	record := func() reconcile.Build { e, _ := reconcile.Builds.Get(w.view(), name); return e.Value }
	update := func(change func(*reconcile.Build)) {
		b := record()
		change(&b)
		w.put(reconcile.Builds.Set(name, b))
	}
	var planned uint64
	expect := func(reason string, phase reconcile.BuildPhase) {
		t.Helper()
		for range 3 {
			v := w.view()
			w.propose(reconcile.DecideStacks(v, reconcile.Due(v, planned, nil, w.now), w.time()))
			w.propose(reconcile.Plan{Items: reconcile.PlanBuilds(v, planned)})
			planned = v.Index
		}
		st, _ := reconcile.StatusOf(w.view(), "shop")
		if isApplied := stack().Applied.Release == stack().Wanted.Release; isApplied != (reason == "") ||
			record().Phase != phase || (reason != "" && st.Reasons[0].ID != reason) {
			t.Fatalf("applied: %t, build %+v, reasons %v; want %q and %q",
				isApplied, record(), st.Reasons, reason, phase)
		}
	}

	in.Format = 4
	w.accept(in)
	expect(reconcile.ReasonUpgrade, "")
	in.Format = 0
	w.accept(in)
	expect(reconcile.ReasonApproval, "")
	approved := stack()
	approved.Approved = approved.Wanted.Approval()
	w.put(state.Set("shop", approved))
	expect(reconcile.ReasonBuilding, reconcile.BuildPending)

	update(func(b *reconcile.Build) { b.Phase, b.Node = reconcile.BuildRunning, "s1" })
	expect(reconcile.ReasonBuilding, reconcile.BuildRunning)
	server.Gone = &state.Gone{Since: w.now}
	w.put(state.Set("s1", server))
	expect(reconcile.ReasonBuilding, reconcile.BuildPending)
	update(func(b *reconcile.Build) { b.Declined = []string{"s2"} })
	expect(reconcile.ReasonNoBuilder, reconcile.BuildPending)

	update(func(b *reconcile.Build) { b.Phase, b.Declined = reconcile.BuildFailed, nil })
	expect(reconcile.ReasonBuildFailed, reconcile.BuildFailed)
	w.put(reconcile.RetryBuilds(w.view(), "shop")...)
	expect(reconcile.ReasonBuilding, reconcile.BuildPending)
	update(func(b *reconcile.Build) { b.Phase = reconcile.BuildSucceeded })
	expect("", reconcile.BuildSucceeded)
	if e, _ := w.view().Specs.Get(record().Spec); len(e.Value.Platforms) != 1 || e.Value.Platforms[0] != "linux/arm64" {
		t.Errorf("the service may run on %v", e.Value.Platforms)
	}
}
