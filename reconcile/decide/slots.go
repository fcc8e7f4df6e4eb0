package decide

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/accept/probation"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/placement/lease"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/release/jobs"
	"github.com/gitopsd/gitopsd/reconcile/service/imagecheck"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file builds the input of a rollout from tasks and reports.

// gatherSlots groups the service's tasks by slot. It also returns the tasks to update in place.
func (s *serviceRun) gatherSlots(
	svc state.Service, target *manifest.Service,
) (slots []rollout.Slot, adopt []rollout.Task) {
	at := map[int]int{}
	numbers := s.slotNumbers(&svc, target)
	slots = make([]rollout.Slot, len(numbers))
	//inplace:ok the slots of the previous service are no longer used
	s.taskBuffer = slices.Grow(s.taskBuffer[:0], len(numbers))[:len(numbers)]
	clear(s.taskBuffer)
	room := s.taskBuffer
	for i, n := range numbers {
		slots[i].Number, at[n] = n, i
	}
	runs := jobs.LatestRunsOf(s.v, s.key, target)
	gone := map[int][]rollout.Task{}
	effects := map[string]manifest.Effect{} // by spec hash
	for _, e := range s.v.TasksOf(s.key) {
		t := rollout.Task{Task: e.Value, Version: e.Version}
		if r, ok := s.v.Reports.Get(t.ID); ok {
			t.Report, t.Since = r.Value, r.At
			t.Report = *imagecheck.Waive(s.v, &svc, &t.Task, &t.Report)
			s.recheckGate(&t)
			if t.Report.Failures >= manyFailures && s.now.Log.Before(r.At.Add(failureWindow)) {
				s.board().Fail(t.Node, s.key, t.Report.Failures)
			}
		}
		if runs.IsEarlier(t.Task, t.Report) {
			s.earlierRuns = append(s.earlierRuns, t)
			continue
		}
		node := s.node(t.Node)
		leaseLost := nodes.IsCutOff(s.v, t.Node) && lease.IsExclusive(s.v, t.Spec)
		absent := isAbsent(node) || nodes.IsTaskUnacknowledged(s.v, t.Task, t.Report) || leaseLost
		switch {
		case !absent || t.Report.HasFinished() && t.Desired != state.DesiredStop:
			absent = false
		case node == nil:
			s.loss.orphaned = append(s.loss.orphaned, t)
			continue
			// only an exclusive task is waited for
		case t.Desired == state.DesiredStop && t.Report.Phase != state.PhaseGone:
			end := lease.Expiry(s.v, t.Task, s.now)
			if end.IsZero() {
				continue
			}
			s.plan.WakeAt(s.name, end)
		}
		t.Current = t.Restart >= svc.Restart
		t.Outdated = !t.Current
		s.markDisplaced(&t, &svc, target, node)
		t.HasOldValues = s.hasOldValues(&t, &svc, target)
		awaitsRotation := t.HasOldValues && svc.Stable == svc.Target
		switch {
		case !t.Outdated && t.Spec != svc.Target && t.Spec != svc.Instead && !awaitsRotation:
			s.compareWithTarget(&t, target, effects)
			if !absent && s.displaced[t.ID] == "" {
				s.renewIfPossible(&t, &svc, target)
			}
			if t.Current && t.Desired != state.DesiredStop && !absent && !s.needsStableSpec(&t, &svc, target) {
				adopt = append(adopt, t)
			}
		case s.resumesAfterRefusedUndo(&t, &svc):
			s.beginRenewal(&t, &svc, target, nil)
			adopt = append(adopt, t)
		case t.NeedsTask():
			t.Current, t.Outdated = false, true
		}
		if t.Current && !absent {
			s.plan.WakeAt(s.name, probation.ExcuseExit(s.v, &t, &svc, target, s.now.Log))
			s.plan.WakeAt(s.name, probation.Excuse(&t, &svc, target, s.now.Log))
			if s.dry == nil {
				t.ShowRenewal(&svc)
			}
			s.plan.WakeAt(s.name, answers.RequireServing(&t, &svc, target, s.now.Log, s.dry != nil))
			s.trackImageWait(&t, &svc)
		} else if !absent && t.Done.IsZero() && t.Desired == state.DesiredRun { // it must not displace the one that serves
			s.plan.WakeAt(s.name, answers.RequireServing(&t, &svc, s.v.ServiceSpec(t.Spec), s.now.Log, s.dry != nil))
		}
		if !absent && slices.Contains(svc.Withheld, t.Gen) {
			answers.RequireAnswers(s.v, &t, &svc, s.trialsOf(&t.Task))
		}
		if t.IsUnheard = !absent && t.Report.Running() && nodes.IsUnheard(s.v, t.Node); t.IsUnheard {
			t.Report.Health = state.HealthUnknown
		}
		i, ok := at[t.Slot]
		if !ok {
			i = len(slots)
			at[t.Slot] = i
			slots = append(slots, rollout.Slot{Number: t.Slot, Extra: true})
		}
		if absent && t.Desired != state.DesiredStop && !slots[i].Extra {
			gone[t.Slot] = append(gone[t.Slot], t)
			continue
		}
		if slots[i].Tasks == nil && len(room) > 0 {
			slots[i].Tasks, room = room[:0:1], room[1:]
		}
		slots[i].Tasks = append(slots[i].Tasks, t)
	}
	// extra slots arrive in string order
	slices.SortFunc(slots, func(a, b rollout.Slot) int { return cmp.Compare(a.Number, b.Number) })
	rollout.Keep(svc, target, slots, gone)
	slots = s.classifyLostTasks(slots, gone, target)
	for i := range slots {
		slices.SortFunc(slots[i].Tasks, func(a, b rollout.Task) int { return cmp.Compare(a.Gen, b.Gen) })
	}
	return slots, adopt
}

// needsStableSpec reports whether an in-place update would keep a new task from starting: only the deployed version
// stops waiting for a dependency.
func (s *serviceRun) needsStableSpec(t *rollout.Task, svc *state.Service, target *manifest.Service) bool {
	isNewAndDeployed := t.Done.IsZero() && t.Spec == svc.Stable && !target.Job()
	return isNewAndDeployed && s.isGated
}

// markDisplaced records that a task must leave its node.
func (s *serviceRun) markDisplaced(t *rollout.Task, svc *state.Service, target *manifest.Service, node *schedule.Node) {
	why := cmp.Or(s.displacementReason(target, node), s.brokenAffinity(target, node))
	if why != "" && t.Desired != state.DesiredStop && !t.Report.HasFinished() &&
		!endpoints.IsIsolated(s.v, s.key) { // a task that loads a dump finishes first
		if s.displaced == nil {
			s.displaced = map[string]string{}
		}
		s.displaced[t.ID] = why
		// An active or waiting rollout replaces the task. Otherwise evacuate does.
		servesUntilSwitch := isBlueGreenActive(*svc, target) && (t.Spec == svc.Stable || t.Spec == svc.FormerStable)
		replacesWhilePaused := svc.Step == state.StepPaused &&
			(svc.Reason.ID == catalog.TaskLeavingAwaited || servesUntilSwitch)
		t.Displaced = deployment.IsRollingOut(svc.Step) || replacesWhilePaused
		t.Current = t.Current && !t.Displaced
	}
}

// compareWithTarget decides whether a task of another spec can be updated in place. effects caches
// the comparison by spec.
func (s *serviceRun) compareWithTarget(t *rollout.Task, target *manifest.Service, effects map[string]manifest.Effect) {
	was, ok := s.spec(t.Spec)
	t.Alone = ok && t.Current && was.Exclusive
	effect, compared := effects[t.Spec]
	if !compared {
		effect = images.EffectOf(s.v, s.name, t.Spec, target)
		effects[t.Spec] = effect
	}
	t.Outdated = effect == manifest.Replace || ok && t.Report.Phase == state.PhaseFailed && deployment.MayRepairJob(was, target)
	t.Current = t.Current && !t.Outdated
	if t.Current && !slices.Equal(was.Ports, target.Ports) &&
		!s.board().TakePorts(t.Node, s.key, target, s.portDonors(target)) {
		t.Current, s.portConflict = false, true
	}
}
