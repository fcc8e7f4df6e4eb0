package decide

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/service/transition"
	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps services stopped while a [state.Hold] covers them.

// applyHolds appends the changes that stop a held service, and reports whether it is held.
func (s *serviceRun) applyHolds(svc *state.Service, target *manifest.Service, item *state.Item) bool {
	ofNetworks := s.networkHolds(s.service, target)
	holds := append(deployment.HoldsOn(s.v, s.name, s.service), ofNetworks...)
	if job := migration.UndoneJobOf(s.v, s.name, s.service); job != "" {
		svc.Watches = true
		why := plan.Reasonf(catalog.VolumeHeld, "stopped until %s has run on the restored data", job)
		holds = append(holds, state.Hold{Reason: why})
	}
	if len(holds) == 0 {
		return false
	}
	if svc.Hold != state.HoldStopped && !deployment.HasEnded(&s.next) && s.hasTriedTarget(svc) {
		svc.InterruptedAt = s.now.Log
	}
	svc.Hold = state.HoldStopped
	cause := plan.CausePerson
	if len(ofNetworks) > 0 {
		cause = plan.CauseRevision
		if svc.Step == state.StepDone && !target.Job() { // the deployment must see it work again
			svc.Baseline = cmp.Or(answers.Baseline(s.v, s.key), svc.Baseline)
			transition.Begin(svc, s.now.Log)
		}
	}
	for id, e := range s.v.TasksOf(s.key) {
		if s.isItemFull(*item) {
			break
		}
		t := e.Value
		r, _ := s.v.Reports.Get(id)
		stopping := t.Desired == state.DesiredStop
		at := slices.IndexFunc(holds, func(h state.Hold) bool { return h.Stops(t) })
		switch {
		case !stopping && rollout.IsFinishedRun(s.v, t, r.Value):
			if s.blocksNetwork(&t) { // its node then detaches it
				t.Addrs = nil
				*item = append(*item, state.Put(id, e.Version, t))
			}
		case stopping && r.Value.Phase == state.PhaseGone, s.node(t.Node) == nil:
			*item = append(*item, plan.DeleteTask(s.v, id, e.Version)...)
		case !stopping && at >= 0 && !slices.ContainsFunc(holds, func(h state.Hold) bool { return h.Stops(t) && h.Renewed != id }):
			if !t.StopsRenewing {
				t.StopsRenewing = true
				*item = append(*item, state.Put(id, e.Version, t))
			}
		case !stopping && at >= 0 && !s.isBackupOfAbsentNode(&t, holds):
			if target.ContainerFiles == manifest.KeepFiles && !target.Job() && !target.IsGlobal() {
				stoppedOn := map[int]string{}
				maps.Copy(stoppedOn, svc.StoppedOn)
				stoppedOn[t.Slot], svc.StoppedOn = t.Node, stoppedOn
			}
			*item = append(*item, s.stopTask(t, e.Version, cause, holds[at].Reason))
			*item = append(*item, s.successorAfterBackup(svc, &t, holds)...)
		}
	}
	return true
}

// hasTriedTarget reports whether the rollout of a service has created a task, or has stalled without one.
func (s *serviceRun) hasTriedTarget(svc *state.Service) bool {
	isOfTarget := func(t rollout.Task) bool { return t.Spec == svc.Target }
	return svc.Step == state.StepPaused || slices.ContainsFunc(deployment.TasksOf(s.v, s.key), isOfTarget)
}

// resumeStarted opens a deployment again that has ended without a stopped service, once that is to start. The update
// thus gets its checks. It reports whether it did, which leaves the services to the next plan.
func (s *stackRun) resumeStarted() bool {
	if s.next.Outcome.Kind != state.Deployed || s.next.Applied == nil {
		return false
	}
	if !lookup.HasService(s.v, s.name, func(svc *state.Service) bool { return svc.Hold == state.HoldStopped }) {
		return false
	}
	applied := lookup.Release(s.v, s.next.Applied)
	isDue := func(name string) bool {
		svc := lookup.Service(s.v, state.ServiceKey(s.name, name))
		want := applied.Services[name]
		isOutdated := svc.Bad != want && (svc.Target != want || svc.Stable != want && svc.Step != state.StepDone)
		isStarted := svc.Hold == state.HoldStopped && len(deployment.HoldsOn(s.v, s.name, name)) == 0
		return isStarted && isOutdated && !deployment.IsFailureHook(applied, name)
	}
	if !slices.ContainsFunc(applied.Names(), isDue) {
		return false
	}
	deployment.Follow(&s.next, *s.next.Applied, s.now.Log)
	return true
}

// resumeAfterHold restarts the clock of an interrupted rollout, and tracks the service's return.
func (s *serviceRun) resumeAfterHold(svc *state.Service, target *manifest.Service) {
	if svc.Hold == "" {
		return
	}
	if svc.Hold == state.HoldStopped && deployment.IsRollingOut(svc.Step) {
		svc.Started = s.now.Log
	}
	returned := map[int]bool{}
	for _, e := range s.v.TasksOf(s.key) {
		if e.Value.Desired == state.DesiredRun && (target.Job() || isBackAfterStop(s.v, &e.Value)) {
			returned[e.Value.Slot] = true
		}
	}
	svc.Hold = state.HoldResuming
	svc.InterruptedAt = time.Time{}
	if len(returned) >= nodes.Desired(s.v, s.name, s.ix.entry(svc.Target)) {
		svc.Hold, svc.StoppedOn = "", nil
	}
}

// skipsHooks reports whether the service takes its pinned spec without waiting for its turn.
func (s *serviceRun) skipsHooks() bool {
	return s.next.IsRollback() && !s.isFailureHook(s.service) &&
		slices.ContainsFunc(deployment.HoldsOn(s.v, s.name, s.service), func(h state.Hold) bool { return h.SkipHooks })
}

// lockedVolume returns a reason if a hold locks one of the slot's volumes.
func (s *stackRun) lockedVolume(target *manifest.Service, slot int) state.Reason {
	if name := operate.FindEjection(s.v, s.name, target); name != "" {
		const advice = "run `gitopsctl adopt` to return with Docker's data, or stop its containers and run `gitopsctl start %s --force`"
		return plan.Reasonf(catalog.TaskUnplaced, "%s was ejected, so Docker has this data", lookup.StackName(name)).
			Advise(advice, lookup.StackName(name))
	}
	if s.v.Records.Len() == 0 || s.dry != nil {
		return state.Reason{}
	}
	for _, hold := range state.Holds.All(s.v) {
		for _, key := range hold.Value.Volumes {
			e, ok := s.v.Volumes.Get(key)
			if ok && !data.IsOfOtherSlot(e.Value, target.Name, slot) && data.UsesCopy(s.v, s.name, target, e.Value) {
				return plan.Reasonf(catalog.TaskUnplaced, "volume %s is locked", e.Value.Name).Advise("see `gitopsctl volume operations`")
			}
		}
	}
	return state.Reason{}
}
