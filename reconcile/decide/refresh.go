package decide

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/service/transition"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps a service from a new digest of its tag until the jobs that it awaits have run with it.

// startAwaitedJobs starts those jobs. It reports whether it did, which leaves the services to the next plan.
func (s *stackRun) startAwaitedJobs() bool {
	if deployment.PolicyDenial(&s.next).ID != "" {
		return false
	}
	item := images.StartDueJobs(s.v, &s.next, s.now.Log)
	if len(item) > 0 {
		s.plan.Items = append(s.plan.Items, item)
	}
	return len(item) > 0
}

// cancelOlderRefresh drops the digests that a refresh before log format 13 has left waiting for jobs or a snapshot.
// No service has them yet, so none restarts.
func (s *stackRun) cancelOlderRefresh() {
	var tags []string
	for _, r := range s.next.Refreshes {
		tags = append(tags, r.Image)
	}
	s.next.Refreshes = nil
	for name, e := range state.PendingImages.Below(s.v, s.name+"/") {
		tags = append(tags, e.Value.Ref)
		s.plan.Items = append(s.plan.Items, state.Item{state.PendingImages.Delete(name, e.Version)})
	}
	if len(tags) == 0 {
		return
	}
	slices.Sort(tags)
	why := plan.Reasonf(catalog.RefreshCanceled, "the upgrade of gitopsd canceled the waiting refresh of %s",
		state.ListSome(slices.Compact(tags))).Advise("run `gitopsctl refresh %s` again", s.name)
	s.addStep(plan.Step{Action: plan.ActUpdate, Cause: plan.CauseHeal, Reason: why})
}

// withRefreshes adds the services that wait for their jobs to the results of the rollouts.
func (s *stackRun) withRefreshes(r serviceResults) serviceResults {
	if r.stalled != nil || r.denied || r.isTied {
		return r
	}
	isStopped := func(name string) bool { return deployment.IsStopped(s.v, s.name, name) }
	incoming := images.Incoming(s.v, &s.next)
	for _, refresh := range incoming {
		switch w := images.WaitOf(s.v, s.name, refresh.Service, incoming); {
		case isStopped(refresh.Service):
		case w.Failure.ID != "":
			return serviceResults{stalled: transition.Paused(w.Failure)}
		default:
			r.pending = r.pending || len(w.Jobs) > 0
		}
	}
	return r
}

// holdForPulledImages adapts the moves of an update with pull_policy: always. Its first task is only prepared, which
// shows where the tag points, and is then discarded. No other is created until the jobs have run with that digest.
func (s *serviceRun) holdForPulledImages(
	svc *state.Service, target *manifest.Service, slots []rollout.Slot, moves []rollout.Move,
) []rollout.Move {
	if s.dry != nil || svc.Stable == svc.Target {
		return moves
	}
	digests := s.pinnedDigests(svc.Target, target)
	pulled := images.Pulled(s.v, &s.next, svc, func(container string) string { return digests[container] })
	isUnresolved := slices.ContainsFunc(pulled, func(r state.Refresh) bool { return r.Digest == "" })
	awaitsJobs := len(pulled) > 0 && !isUnresolved &&
		len(images.WaitOf(s.v, s.name, s.service, append(pulled, images.Incoming(s.v, &s.next)...)).Jobs) > 0
	var out []rollout.Move
	isProbing := map[int]bool{}
	for _, slot := range slots {
		for i := range slot.Tasks {
			t := &slot.Tasks[i]
			if t.Why.ID != images.ReasonResolving || t.Desired != state.DesiredReady || t.Spec != svc.Target || slot.Extra {
				continue
			}
			isProbing[slot.Number] = true
			if !isUnresolved {
				why := plan.Reasonf(images.ReasonResolving, "it has resolved the image")
				out = append(out, rollout.Move{Verb: rollout.Stop, Slot: slot.Number, Task: t.ID, Why: why})
			}
		}
	}
	for _, m := range moves {
		switch {
		case isProbing[m.Slot]:
			continue
		case m.Verb != rollout.Make || m.Held != nil:
		case isUnresolved:
			m.Ready = true
			m.Why = plan.Reasonf(images.ReasonResolving, "resolves the image before any task starts with it")
		case awaitsJobs && m.Why.ID == catalog.TaskMissing && s.mayRunStable(svc, target, m.Slot):
			m.Held = &state.Kept{Spec: svc.Stable, Revision: svc.StableRevision}
		case awaitsJobs:
			continue
		}
		out = append(out, m)
	}
	return out
}
