package release_test

import (
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/builds"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestCommitDuringBuildNeedsItsOwnApproval(t *testing.T) {
	w := world.Judged(t, "shop\n  web web:1")
	push := func(commit string) {
		in := world.Intake(t, "one", commit, "shop\n  web web:"+commit)
		spec := &in.Bundle.Stacks[0]
		spec.Approval, spec.Services[0].Main().Builds = true, []manifest.Build{{Context: "sha256:" + commit}}
		w.Accept(in)
	}
	push("c2")
	e, _ := w.View().Stacks.Get("shop")
	e.Value.Approved, e.Value.Waits = e.Value.Wanted.Approval(), &state.Reason{ID: catalog.BuildRunning}
	w.Put(state.Set("shop", e.Value))
	push("c3")
	if items := builds.Plan(w.View(), 0); len(items) > 0 {
		t.Errorf("%d builds are queued for a commit that is not approved", len(items))
	}
}

func TestKeysStayDormantAfterFailedRendering(t *testing.T) {
	const text = "shop\n  web web:1"
	w := world.Judged(t, text)
	before, _ := w.View().Stacks.Get("shop")
	before.Value.Wanted.Problems = []manifest.Problem{
		{Severity: manifest.Notice, Rule: "key-no-effect", Stack: "shop", Message: "post_start is ignored"},
	}
	w.Put(state.Set("shop", before.Value))
	failed := world.Intake(t, "one", "c1", text)
	failed.Bundle.Stacks = nil
	w.Accept(failed)
	in := world.Intake(t, "one", "c1", text)
	in.Bundle.Stacks[0].Services[0].Main().PostStart = []manifest.LifecycleHook{{Command: []string{"true"}}}
	if got := accept.CarryOver(w.View(), in.Bundle); len(got.Stacks[0].Services[0].Main().PostStart) > 0 {
		t.Error("post_start took effect without a commit")
	}
}

func TestBuildGate(t *testing.T) {
	w := world.Judged(t, "shop\n  web web:1")
	server := state.Node{Platform: "linux/arm64", Block: "10.0.0.0/19"}
	w.Put(state.Set("s1", server), state.Set("s2", server))
	in := world.Intake(t, "one", "c2", "shop\n  web web:2")
	spec := &in.Bundle.Stacks[0]
	spec.Approval, spec.Services[0].Main().Builds = true, []manifest.Build{{Context: "sha256:1"}}
	name := builds.Name("shop", spec.Services[0].Main())
	stack := func() state.Stack { e, _ := w.View().Stacks.Get("shop"); return e.Value }
	record := func() builds.Build { e, _ := builds.Builds.Get(w.View(), name); return e.Value }
	update := func(change func(*builds.Build)) {
		b := record()
		change(&b)
		w.Put(builds.Builds.Set(name, b))
	}
	var planned uint64
	expect := func(reason string, phase builds.BuildPhase) {
		t.Helper()
		for range 3 {
			v := w.View()
			w.Propose(decide.NewIndex(v).DecideStacks(decide.NewIndex(v).Due(planned, nil, w.Now), w.Time()))
			w.Propose(plan.Plan{Items: builds.Plan(v, planned)})
			planned = v.Index
		}
		st, _ := status.OfStack(w.View(), "shop")
		if isApplied := stack().Applied.Release == stack().Wanted.Release; isApplied != (reason == "") ||
			record().Phase != phase || (reason != "" && st.Reasons[0].ID != reason) {
			t.Fatalf("applied: %t, build %+v, reasons %v; want %q and %q",
				isApplied, record(), st.Reasons, reason, phase)
		}
	}

	w.Accept(in)
	expect(catalog.StackApproval, "")
	approved := stack()
	approved.Approved = approved.Wanted.Approval()
	w.Put(state.Set("shop", approved))
	expect(catalog.BuildRunning, builds.BuildPending)

	update(func(b *builds.Build) { b.Phase, b.Node = builds.BuildRunning, "s1" })
	expect(catalog.BuildRunning, builds.BuildRunning)
	server.Gone = &state.Gone{Since: w.Now}
	w.Put(state.Set("s1", server))
	expect(catalog.BuildRunning, builds.BuildPending)
	update(func(b *builds.Build) { b.Declined = []string{"s2"} })
	expect(catalog.BuildUnavailable, builds.BuildPending)

	update(func(b *builds.Build) { b.Phase, b.Declined = builds.BuildFailed, nil })
	expect(catalog.BuildFailed, builds.BuildFailed)
	w.Put(operate.RetryBuilds(w.View(), "shop")...)
	expect(catalog.BuildRunning, builds.BuildPending)
	update(func(b *builds.Build) { b.Phase = builds.BuildSucceeded })
	expect("", builds.BuildSucceeded)
	if e, _ := w.View().Specs.Get(record().Spec); len(e.Value.Platforms) != 1 || e.Value.Platforms[0] != "linux/arm64" {
		t.Errorf("the service may run on %v", e.Value.Platforms)
	}
}
