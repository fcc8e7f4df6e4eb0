package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file chooses the next move for each slot.

// planMoves advances each slot. It replaces empty slots first, then unready ones, then the rest.
func (m *machine) planMoves() {
	var waiting []Slot
	for i, slot := range m.in.Slots {
		if slot.Extra {
			if !m.in.Target.Stateful ||
				!slices.ContainsFunc(m.in.Slots[i+1:], func(s Slot) bool { return s.Extra && len(s.Tasks) > 0 }) {
				m.scaleDown(slot)
			}
			continue
		}
		if slot.Away {
			continue
		}
		cur, old := splitCurrent(slot.Tasks)
		if m.dropStoppedLocally(slot) || m.keepStableServing(slot, cur, old) || m.withdrawGated(slot, cur, old) {
			m.outdated++
			continue
		}
		if m.tendDeployed(slot, cur, old) {
			m.outdated++
			m.busy++
			continue
		}
		if cur != nil && cur.IsUnheard { // the next slot waits until its node returns or is lost
			m.busy++
			m.unready++
			continue
		}
		if cur != nil && m.settleSlot(slot, cur, old) {
			continue
		}
		if cur != nil {
			relapsed := !cur.Done.IsZero() && !cur.Report.Ready()
			switch {
			case slices.Contains(m.out.Service.Failed, cur.ID):
				m.lost++ // the batch continues; the task may still recover
			case m.isActive() && relapsed && m.isOverdue(cur): // a rollback returned to a task that is no longer ready
				m.lost++
				m.recordCause(cur)
			default:
				m.busy++
			}
			m.continueReplacement(slot, cur, old)
			continue
		}
		m.outdated++
		waiting = append(waiting, slot)
	}
	if m.in.Target.Stateful {
		waiting = m.orderStateful(waiting)
	} else if m.in.Target.HasMembers() {
		waiting = lastMemberFirst(waiting)
	}
	slices.SortStableFunc(waiting, func(a, b Slot) int { return replacementRank(a) - replacementRank(b) })
	for _, slot := range waiting {
		m.startReplacement(slot)
	}
}

// dropStoppedLocally stops the outdated tasks that a stop on their node has left behind, and reports whether there are
// any. The slot is then filled as after a stop through the leader.
func (m *machine) dropStoppedLocally(slot Slot) (found bool) {
	for i := range slot.Tasks {
		t := &slot.Tasks[i]
		isKeptStopped := t.Report.Phase == state.PhaseWaiting && t.Report.Reason.ID == state.LocalStop{}.Reason().ID
		if isKeptStopped && t.Outdated && t.Desired == state.DesiredRun && !m.in.Dry {
			m.stop(slot, []*Task{t}, state.Reason{ID: catalog.TaskSuperseded, Message: "its service changed while it was stopped"})
			found = true
		}
	}
	return found
}

// orderStateful orders a stateful service's slots. The lowest empty slot is filled once all before
// it serve. Updates go from the last slot to the first.
func (m *machine) orderStateful(waiting []Slot) []Slot {
	waiting = slices.Clone(waiting)
	slices.Reverse(waiting)
	well := true // all earlier slots serve
	for _, slot := range m.in.Slots {
		if slot.Extra || slot.Away {
			continue
		}
		if cur, old := splitCurrent(slot.Tasks); cur == nil && len(old) == 0 {
			next := slices.DeleteFunc(slices.Clone(waiting), func(s Slot) bool {
				return replacementRank(s) == 0 && (s.Number != slot.Number || !well)
			})
			if !well {
				m.queued = len(waiting) - len(next)
			}
			return next
		}
		well = well && anyServing(slot.Tasks)
	}
	return waiting
}

// replacementRank sorts empty and unready slots before serving ones.
func replacementRank(s Slot) int {
	_, old := splitCurrent(s.Tasks)
	switch {
	case len(old) == 0:
		return 0
	case !slices.ContainsFunc(old, func(t *Task) bool { return t.Report.Ready() }):
		return 1
	}
	return 2
}

// splitCurrent returns the newest current task and all other tasks that have not been told to stop.
func splitCurrent(tasks []Task) (cur *Task, old []*Task) {
	for i := range tasks {
		t := &tasks[i]
		if t.Desired == state.DesiredStop {
			continue
		}
		if t.Current {
			if cur != nil {
				old = append(old, cur)
			}
			cur = t
			continue
		}
		old = append(old, t)
	}
	return cur, old
}

// stoppingTask returns a task that was told to stop and is not gone yet, or nil.
func stoppingTask(tasks []Task) *Task {
	return findTask(tasks, func(t *Task) bool {
		return t.Desired == state.DesiredStop && t.Report.Phase != state.PhaseGone
	})
}

// Full reports whether a slot must wait for a stopping task before it gets a new one. A new task
// may join at most two others, or three if none serves, so that a hung stop cannot keep the slot
// down.
func Full(tasks []Task) bool {
	most, there := 2, 0
	if !mayServe(tasks) {
		most++
	}
	for i := range tasks {
		if !tasks[i].Report.HasEnded() {
			there++
		}
	}
	return there > most
}

// scaleDown stops the tasks of a surplus slot once the disruption budget allows it, and no member of an ordered set is
// on a lost node.
func (m *machine) scaleDown(slot Slot) {
	if (m.spare < 0 || m.in.Target.Stateful && lostMembers(&m.in) > 0) && mayServe(slot.Tasks) && !m.in.Dry {
		if anyServing(slot.Tasks) { // a task on a silent node must not let another one stop
			m.spare++
		}
		m.needed = append(m.needed, slot.Number)
		return
	}
	if mayServe(slot.Tasks) && m.isServedOnlyBySurplus() {
		return
	}
	for _, t := range slot.Tasks {
		if t.Desired != state.DesiredStop {
			m.addMove(Move{
				Verb: Stop,
				Slot: slot.Number,
				Task: t.ID,
				Why: state.Reason{
					ID:      ReasonScale,
					Message: "the service has " + state.Count(m.in.Target.Replicas, "replica"),
				},
			})
		}
	}
}

// isServedOnlyBySurplus reports whether replacements that are under way take down all the slots that stay.
func (m *machine) isServedOnlyBySurplus() bool {
	if !m.isActive() || m.in.Dry || m.dataHolder != nil || m.in.Target.Job() {
		return false
	}
	isReplacing := false
	for _, slot := range m.in.Slots {
		cur, _ := splitCurrent(slot.Tasks)
		isSuccessor := cur != nil && cur.Why.ID == ReasonUpdate && !slices.Contains(m.out.Service.Failed, cur.ID)
		switch {
		case slot.Extra || slot.Away:
		case isSuccessor && cur.Desired == state.DesiredReady:
			isReplacing = true
		case anyServing(slot.Tasks):
			return false
		case isSuccessor && cur.Done.IsZero():
			isReplacing = true
		}
	}
	return isReplacing
}

// settleSlot handles a slot whose current task has no old task left to replace. It reports whether
// the slot needs no further moves.
func (m *machine) settleSlot(slot Slot, cur *Task, old []*Task) bool {
	if len(old) > 0 && !m.blueGreen {
		return false
	}
	if cur.Desired != state.DesiredRun { // waiting for a stopping task
		m.unready++
		return false
	}
	failed := slices.Contains(m.out.Service.Failed, cur.ID)
	switch {
	case cur.Report.Ready() && cur.Done.IsZero():
		m.addMove(Move{Verb: Done, Slot: slot.Number, Task: cur.ID})
		fallthrough
	case cur.Report.Ready():
		m.applyDelay(cur)
		if m.isAfterSwitch() { // idle tasks must not block a drain
			m.stop(slot, slices.DeleteFunc(slices.Clone(old), func(t *Task) bool {
				return !t.Displaced
			}), state.Reason{ID: ReasonUpdate, Message: "replaced by " + cur.ID})
		}
		return true
	case m.isRestartedPod(cur) && !failed && slot.Held == nil: // the next slot waits for it
	case !cur.Done.IsZero() || failed || slot.Held != nil && m.isOverdue(cur):
		// The node keeps applying the restart policy, but the rollout no longer waits.
		m.unready++
		if failed || m.isActive() && m.isOverdue(cur) {
			m.broken++
			m.recordCause(cur)
		}
		return true
	}
	m.unready++
	return false
}

// isOverdue reports whether a task's progress deadline has passed, and otherwise schedules a
// wakeup.
func (m *machine) isOverdue(t *Task) bool { return !m.isBefore(m.deadlineOf(t)) }

// isBefore reports whether a time is still to come, and schedules a wakeup if so.
func (m *machine) isBefore(end time.Time) bool {
	if m.in.Now.Before(end) {
		m.wakeAt(end)
		return true
	}
	return false
}

// recordCause names an unready task as the service's reason, unless there already is one.
func (m *machine) recordCause(t *Task) {
	svc, why := &m.out.Service, t.Report.Reason
	switch {
	case !m.isActive() || svc.Reason.ID != "":
	case t.Done.IsZero() && converge.Gated(why): // resumes when the dependency recovers
		svc.Reason = t.blame(catalog.DependsOnFailed, " ").Quote(why)
	case t.Done.IsZero():
		svc.Reason = t.blame(catalog.RolloutDeadline, " is not healthy: ").Quote(why)
	default:
		svc.Reason = t.blame(catalog.RolloutDeadline, " is no longer healthy: ").Quote(why)
	}
}

// applyDelay keeps an updated slot busy for update_config.delay.
func (m *machine) applyDelay(t *Task) {
	done := cmp.Or(t.Done, m.in.Now)
	if !m.isActive() {
		return
	}
	if d := m.policy.Delay.Std(); d > 0 && !t.Made.Before(m.in.Service.Started) && m.isBefore(done.Add(d)) {
		m.busy++
	}
}

// continueReplacement advances a slot whose new task exists.
func (m *machine) continueReplacement(slot Slot, cur *Task, old []*Task) {
	switch {
	case cur.Desired == state.DesiredReady && m.awaitsImage(cur):
	case cur.Desired == state.DesiredReady:
		if cur.Report.Phase != state.PhaseCreated && !(cur.IsAuthorized && len(old) == 0) {
			m.failAfter(cur, m.deadlineOf(cur), "could not be prepared within %s (progressDeadline): %s",
				m.policy.Deadline, cur.Report.Reason.Message)
			return // the old task serves until the new one is prepared
		}
		if len(old) > 0 {
			if m.takeDisruption(slot, cur) {
				m.stop(slot, old, state.Reason{ID: ReasonUpdate, Message: "replaced by " + cur.ID})
			}
			return
		}
		last := cmp.Or(stoppingTask(slot.Tasks), slot.Behind)
		if !m.isDeployed(cur) {
			last = cmp.Or(last, m.dataHolder)
		}
		switch {
		case last == nil && cur.TakesOver && (m.hasFailedRun() || m.awaitsGate(cur)):
		case last == nil:
			m.addMove(Move{Verb: Run, Slot: slot.Number, Task: cur.ID})
		case last.Report.Reason.Cause.Code == state.CauseSurvivedKill: // a rollback would wait for the same process
		case last.Report.Phase == state.PhaseStopping:
			since := last.Since
			if cur.IsAuthorized { // its node may have been away, and has yet to report
				since = plan.Later(since, m.in.Service.Started)
			}
			end := since.Add(cmp.Or(last.Limit, m.in.Target.StopLimit().Std()))
			m.failAfter(cur, end.Add(m.policy.Deadline.Std()), "is waiting for %s, which has not stopped: %s",
				last.ID, last.Report.Reason.Message)
			switch svc := &m.out.Service; {
			case svc.Step != state.StepDone || svc.Reason.ID != "": // the rollout reports it
			case m.isBefore(end):
			default:
				svc.Reason = cur.blame(catalog.TaskLeavingAwaited, " is waiting for "+last.ID+", which has not stopped")
			}
		}
	case cur.AwaitsData() && len(old) > 0:
		if m.takeDisruption(slot, cur) {
			m.stop(slot, old, state.Reason{ID: ReasonUpdate, Message: "replaced by " + cur.ID})
		}
	case cur.Report.Ready() && len(old) > 0:
		m.stop(slot, old, state.Reason{ID: ReasonUpdate, Message: "replaced by " + cur.ID})
	default:
		m.stop(slot, m.neverReady(old), state.Reason{
			ID:      catalog.TaskSuperseded,
			Message: "never became ready; replaced by " + cur.ID,
		})
	}
}

// takeDisruption reports whether a slot may stop serving, and charges the disruption budget if so. Its
// new task must be able to start. A slot that waits past its deadline pauses the rollout.
func (m *machine) takeDisruption(slot Slot, cur *Task) bool {
	if !mayServe(slot.Tasks) {
		return m.isDeployed(cur) || !m.runsDeployed(slot) || !m.awaitsGate(cur)
	}
	if m.hasFailedRun() || m.awaitsGate(cur) || m.awaitsLostMember(slot, 0) || m.awaitsUnreadyMember(cur) {
		return false
	}
	if m.spare > 0 {
		m.spare--
		return true
	}
	if m.isOverdue(cur) {
		m.blocked = cur.blame(catalog.RolloutDisruption, " cannot start: stopping the old task would exceed the disruption budget")
	}
	return false
}

// awaitsGate reports whether a prepared task could not start now. It pauses the rollout at the task's deadline.
func (m *machine) awaitsGate(cur *Task) bool {
	gate := cur.Gate
	if cur.Spec == m.in.Service.Target {
		gate = cmp.Or(gate, m.in.Gate)
	}
	if gate.ID == "" || m.in.Dry {
		return false
	}
	if m.isOverdue(cur) {
		m.blocked = cur.blame(catalog.DependsOnFailed, " cannot start, so the old task keeps serving: ").Quote(gate)
	}
	return true
}

// failAfter fails a replacement that is still unable to start at the given time.
func (m *machine) failAfter(t *Task, end time.Time, format string, args ...any) {
	svc := &m.out.Service
	if !m.isBefore(end) && m.isActive() && !slices.Contains(svc.Failed, t.ID) {
		svc.Failed = append(slices.Clone(svc.Failed), t.ID)
		slices.Sort(svc.Failed)
		svc.Reason = t.blame(catalog.RolloutDeadline, " "+strings.TrimSuffix(fmt.Sprintf(format, args...), ": "))
		m.wakeAt(m.in.Now)
	}
}

func (m *machine) stop(slot Slot, tasks []*Task, why state.Reason) {
	for _, t := range tasks {
		if m.in.Target.Job() && t.Report.HasFinished() {
			continue // a finished run is retained with its log
		}
		m.addMove(Move{Verb: Stop, Slot: slot.Number, Task: t.ID, Why: why})
	}
}

// startReplacement creates a task for an outdated or empty slot if the update policy allows.
func (m *machine) startReplacement(slot Slot) {
	_, old := splitCurrent(slot.Tasks)
	full := Full(slot.Tasks) && !m.in.Dry
	if len(old) == 0 {
		m.busy++
		if full {
			m.awaitStoppingTasks(slot)
			return
		}
		m.fillSlot(slot)
		return
	}
	paused := m.out.Service.Step == state.StepPaused && !m.in.Unplaced
	if m.in.Hold.ID != "" || paused || m.out.Service.Step == state.StepDone {
		// A slot of a deployed service that is left with a superseded task is down. It is healed like an empty one.
		isDown := !slices.ContainsFunc(old, func(t *Task) bool { return t.Gate.ID != catalog.TaskSuperseded })
		isDown = isDown || len(old) == 1 && m.isLeftFromBackup(slot, old[0])
		if isDown && m.in.Service.Stable != "" && !m.in.Target.Job() && m.in.Hold.ID != catalog.PolicyDenied {
			m.stop(slot, old, state.Reason{ID: catalog.TaskSuperseded, Message: "superseded before it started"})
		}
		return
	}
	if p := m.policy.Parallelism; p > 0 && m.busy >= p {
		return
	}
	if m.awaitsLostMember(slot, m.busy) {
		return
	}
	m.busy++
	if full {
		m.awaitStoppingTasks(slot)
	} else {
		m.addMove(Move{
			Verb:  Make,
			Slot:  slot.Number,
			Ready: !m.policy.StartFirst,
			Held:  slot.Held,
			Why:   state.Reason{ID: ReasonUpdate, Message: "replaces " + old[len(old)-1].ID},
		})
	}
	if m.in.Target.Job() {
		m.stop(slot, old, plan.Reasonf(catalog.TaskSuperseded, "superseded by a new run for %s", m.in.Service.Revision))
		return
	}
	holdsClients := func(t *Task) bool {
		return len(old) == 1 && !m.policy.StartFirst && m.in.Service.Gap.Waits && t.Gen == m.in.Service.Gap.Gen
	}
	unneeded := slices.DeleteFunc(m.neverReady(old), holdsClients)
	m.stop(slot, unneeded, state.Reason{ID: catalog.TaskSuperseded, Message: "never became ready"})
	m.stop(slot, redundantTasks(old, m.in.Service.Aside), state.Reason{
		ID:      catalog.TaskSuperseded,
		Message: "another task of the slot serves until it is replaced",
	})
}

// awaitStoppingTasks reports the tasks that a full slot waits for. If they overrun their time to
// stop, the rollout pauses until one is gone.
func (m *machine) awaitStoppingTasks(slot Slot) {
	var who []string
	var end time.Time // zero until a node reports that it is stopping one
	for _, t := range slot.Tasks {
		if t.Desired != state.DesiredStop || t.Report.HasEnded() {
			continue
		}
		who = append(who, t.ID)
		if at := t.Since.Add(m.in.Target.StopLimit().
			Std() + m.policy.Deadline.Std()); t.Report.Phase == state.PhaseStopping && at.After(end) {
			end = at
		}
	}
	if len(who) == 0 { // this plan stops the surplus tasks
		return
	}
	why := plan.OfTask(who[0], plan.Reasonf(catalog.TaskLeavingAwaited, "slot %d is waiting for one of these tasks to stop: %s",
		slot.Number, strings.Join(who, ", ")))
	svc := &m.out.Service
	failed := len(svc.Failed) > len(m.in.Service.Failed) // a new failure keeps its reason for the next decision
	explainsOutage := svc.Bad == "" && !failed && !anyServing(slot.Tasks)
	if svc.Step != state.StepPaused && (svc.Reason.ID == "" || explainsOutage) {
		svc.Reason = why
	}
	if !end.IsZero() && !m.isBefore(end) {
		m.blocked = why
	}
}

// redundantTasks returns the once-ready tasks other than the best one to keep serving. They occur
// when a rollout supersedes another.
func redundantTasks(tasks []*Task, aside []string) []*Task {
	var keep *Task
	var out []*Task
	for _, t := range tasks {
		if t.Report.Ready() && (keep == nil || !slices.Contains(aside, t.Spec)) {
			keep = t
		}
	}
	// prefer the task that gets the traffic, even if it is unready
	if keep != nil && slices.Contains(aside, keep.Spec) {
		for _, t := range tasks {
			if !t.Done.IsZero() && !slices.Contains(aside, t.Spec) {
				keep = t
			}
		}
	}
	for _, t := range tasks {
		switch {
		case t.Done.IsZero() && !t.Report.Ready(): // see neverReady
		case keep == nil:
			keep = t
		case t != keep:
			out = append(out, t)
		}
	}
	return out
}

// neverReady returns the old tasks that never became ready. Before a blue-green switch, a starting
// stable task is spared unless another one can serve. So is a slot's only one, until its successor can start.
func (m *machine) neverReady(tasks []*Task) []*Task {
	if len(tasks) == 1 && m.isDeployed(tasks[0]) && (tasks[0].Desired == state.DesiredRun || tasks[0].IsAuthorized) {
		return nil
	}
	var out []*Task
	before := m.isBeforeSwitch()
	for _, t := range tasks {
		if t.Report.Ready() || !t.Done.IsZero() {
			continue
		}
		served := func(o *Task) bool { return o.Spec == t.Spec && !o.Done.IsZero() && !o.Displaced }
		if !before || t.Spec != m.in.Service.Stable || slices.ContainsFunc(tasks, served) {
			out = append(out, t)
		}
	}
	return out
}
