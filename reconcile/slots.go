package reconcile

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file has what a rollout looks at: the tasks of a service by slot, with what the log knows of them.

// slots gathers the service's tasks by slot, and those whose spec changed in ways that need no new task.
func (s *stackRun) slots(key string, svc state.Service, target *manifest.Service) (slots []rollout.Slot, adopt []rollout.Task) {
	at := map[int]int{}
	numbers := s.numbers(key, &svc, target)
	slots = make([]rollout.Slot, len(numbers))
	s.room = slices.Grow(s.room[:0], len(numbers))[:len(numbers)]
	clear(s.room)
	room := s.room
	for i, n := range numbers {
		slots[i].Number, at[n] = n, i
	}
	s.displaced, s.away, s.earlier, s.unpublished = nil, absences{}, nil, false
	runs := runsOf(s.v, key, target)
	gone := map[int][]rollout.Task{}
	effects := map[string]manifest.Effect{} // of what changed between a spec and the target
	for _, e := range s.v.TasksOf(key) {
		t := rollout.Task{Task: e.Value, Version: e.Version}
		if r, ok := s.v.Reports.Get(t.ID); ok {
			t.Report, t.Since = r.Value, r.At
			s.askAnew(&t)
			if t.Report.Failures >= manyFailures && s.now.Log.Before(r.At.Add(lately)) {
				s.board().Fail(t.Node, key, t.Report.Failures)
			}
		}
		if runs.earlier(t.Task, t.Report) {
			s.earlier = append(s.earlier, t)
			continue
		}
		node := s.node(t.Node)
		absent := isAbsent(node) || deaf(s.v, t.Task, t.Report) || cutOff(s.v, t.Node) && s.exclusive(t.Spec)
		switch {
		case !absent || over(t.Report) && t.Desired != state.DesiredStop:
			absent = false
		case node == nil:
			s.away.forget = append(s.away.forget, t)
			continue
		case t.Desired == state.DesiredStop && t.Report.Phase != state.PhaseGone: // nobody waits for it, unless it is exclusive
			end := s.leaseEnds(t.Task)
			if end.IsZero() {
				continue
			}
			s.plan.wake(s.name, end)
		}
		t.Current = t.Restart >= svc.Restart
		t.Outdated = !t.Current
		if why := s.unfit(target, node); why != "" && t.Desired != state.DesiredStop && !over(t.Report) {
			if s.displaced == nil {
				s.displaced = map[string]string{}
			}
			s.displaced[t.ID] = why
			// While a rollout goes on, or waits to do that, it replaces the task. Else evacuate does, and nothing of that is the rollout's.
			t.Displaced = active(svc.Step) || svc.Step == state.StepPaused && (svc.Reason.ID == rollout.ReasonLeaving || twofold(svc, target) && t.Spec == svc.Stable)
			t.Current = t.Current && !t.Displaced
		}
		if !t.Outdated && t.Spec != svc.Target && t.Spec != svc.Instead {
			was, ok := s.spec(t.Spec)
			t.Alone = ok && t.Current && was.Exclusive
			effect, compared := effects[t.Spec]
			if !compared {
				effect = manifest.Replace
				if ok {
					effect = manifest.EffectOf(was, target)
				}
				effects[t.Spec] = effect
			}
			t.Outdated = effect == manifest.Replace
			t.Current = t.Current && !t.Outdated
			if t.Current && !slices.Equal(was.Ports, target.Ports) && !s.board().Publish(t.Node, key, target) {
				t.Current, s.unpublished = false, true
			}
			if t.Current && t.Desired != state.DesiredStop && !absent {
				adopt = append(adopt, t)
			}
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
	slices.SortFunc(slots, func(a, b rollout.Slot) int { return cmp.Compare(a.Number, b.Number) }) // extra ones came as their ids are sorted: 10 before 9
	rollout.Keep(svc, target, slots, gone)
	slots = s.settleAbsent(slots, gone, target)
	for i := range slots {
		slices.SortFunc(slots[i].Tasks, func(a, b rollout.Task) int { return cmp.Compare(a.Gen, b.Gen) })
	}
	return slots, adopt
}

// askAnew puts right what the node of a task said of a service that the task depends on: that it failed. What failed may have been mended since, and the node tells of that a moment later than the log
// knows it. Of what is in other stacks it has the last word: a stack is not decided anew whenever another one changes.
func (s *stackRun) askAnew(t *rollout.Task) {
	if t.Report.Phase != state.PhaseWaiting || t.Report.Reason.ID != converge.ReasonDependedOn || converge.OfStack(t.Report.Reason) {
		return
	}
	spec, ok := s.spec(t.Spec)
	report := func(other state.Task) state.Report {
		r, _ := s.v.Reports.Get(other.ID)
		return r.Value
	}
	if ok && converge.GateInStack(s.v, t.Task, spec, report).ID != converge.ReasonDependedOn {
		t.Report.Reason = state.Reason{}
	}
}
