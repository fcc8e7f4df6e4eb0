package decide

import (
	"cmp"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/jobs"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/service/transition"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A job without a schedule runs once per spec and is rolled out like any service, with the
// differences in this file. A failed job is not rolled back, because its previous spec already ran:
// it stalls, along with the services that wait for it. A stack rollback or an abort does not run it
// again.

// maxRetainedTasks limits the tasks that a one-time job keeps from earlier runs. They use
// addresses and disk space.
const maxRetainedTasks = 10

// prepareJob finishes a job's rollback without running anything, and picks up a manual run request.
func (s *serviceRun) prepareJob(svc *state.Service) {
	if from, ok := s.spec(svc.Bad); svc.Step == state.StepRollback && ok && from.Job() {
		transition.SkipRun(svc, svc.Bad)
	}
	if svc.Asked != nil {
		s.run.Request = svc.Asked.Request
		if rollout.IsSpared(s.v, svc) {
			svc.Instead = ""
		}
	}
}

// completedBefore reports whether a pinned stack returns to a job that has already completed, perhaps with other
// secrets. That job does not run again: it may not understand newer data, and it would delay its dependents' rollback.
func (s *serviceRun) completedBefore(svc state.Service, want string) bool {
	stack := &s.entry.Value
	was, _ := s.spec(svc.Target)
	next, _ := s.spec(want)
	if !stack.IsRollback() || !deployment.IsOneTimeJob(next) || !deployment.IsOneTimeJob(was) {
		return false
	}
	isSameJob := func(hash string, revision manifest.Revision) bool {
		old := *s.v.ServiceSpec(hash)
		if revision == stack.Applied.Revision { // new secrets give the release of a hook another hash
			old.Release = next.Release
		}
		return deployment.IsOneTimeJob(&old) && deployment.ChangeOf(&old, next)&^deployment.NewValues == 0
	}
	isRetained := false
	for _, t := range s.v.TasksOf(s.key) {
		if completed, _ := s.lastRun(s.key, t.Value.Spec); completed && isSameJob(t.Value.Spec, t.Value.Revision) {
			return true
		}
		isRetained = isRetained || t.Value.Spec == want
	}
	// The runs are no longer retained. A release that worked has completed all jobs except the failure hook.
	return !isRetained && !s.isFailureHook(s.service) && slices.ContainsFunc(stack.History, func(o state.Outcome) bool {
		return isSameJob(lookup.ReleaseByHash(s.v, o.WorkingRelease()).Services[s.service], o.Revision)
	})
}

// lastRun reports whether all known tasks of a spec's latest run completed, and whether one failed
// or was canceled.
func (s *stackRun) lastRun(key, spec string) (completed, failed bool) {
	newest := map[int]int{}
	for _, t := range s.v.TasksOf(key) {
		if t.Value.Spec == spec {
			newest[t.Value.Slot] = max(newest[t.Value.Slot], t.Value.Gen)
		}
	}
	completed = len(newest) > 0
	for id, t := range s.v.TasksOf(key) {
		if t.Value.Spec != spec || t.Value.Gen < newest[t.Value.Slot] {
			continue
		}
		r, _ := s.v.Reports.Get(id)
		completed = completed && r.Value.Phase == state.PhaseComplete
		aborted := t.Value.End.ID != "" && r.Value.Phase != state.PhaseComplete
		failed = failed || r.Value.Phase == state.PhaseFailed || aborted
	}
	return completed, failed
}

// cancelReason returns why a task of a rolled-back job must end: a user asked for the rollback, or
// the task has not started. An automatic rollback lets a started task finish.
func (s *stackRun) cancelReason(svc *state.Service, t state.Task) state.Reason {
	isUnstarted := t.Desired == state.DesiredReady || lookup.Report(s.v, t.ID).Reason.ID == catalog.TaskSuperseded
	switch pinned := s.entry.Value.Pinned; {
	case svc.Instead == "" || t.Spec != svc.Instead || t.End.ID != "":
	case svc.Reason.ID == catalog.RolloutAborted, svc.Bad != "" && isUnstarted:
		return svc.Reason
	case pinned != nil && svc.Bad == "" && (isUnstarted || !deployment.WentBack(s.entry.Value)):
		return *pinned
	}
	return state.Reason{}
}

// endJobs marks finished job tasks, and cancels overdue or aborted ones. It skips tasks that this
// plan already writes.
func (s *serviceRun) endJobs(
	svc *state.Service, target *manifest.Service, slots []rollout.Slot, planned state.Item,
) state.Item {
	var item state.Item
	for _, slot := range slots {
		for _, t := range slot.Tasks {
			if t.Desired == state.DesiredStop ||
				slices.ContainsFunc(planned, func(c state.Change) bool { return c.Key == t.ID }) {
				continue
			}
			isOver, next := t.Report.HasFinished(), t.Task
			switch why := cmp.Or(s.cancelReason(svc, t.Task), jobs.CheckDeadline(&s.plan, &t.Task, target, s.now)); {
			case isOver && t.Ended.IsZero():
				next.Ended = s.now.Log
			case !isOver && !t.Ended.IsZero(): // a new restart policy restarted it
				next.Ended = time.Time{}
			case isOver:
				continue
			case why.ID != "":
				next.End = why
			default:
				continue
			}
			if s.isItemFull(planned) || s.isItemFull(item) {
				return item
			}
			if next.End != t.End {
				s.addStep(plan.TaskStep(plan.ActStop, plan.CauseRevision, &t.Task, next.End))
			}
			item = append(item, state.Put(t.ID, t.Version, next))
		}
	}
	return item
}

// trimRunHistory removes a one-time job's oldest tasks beyond the history limit.
func (s *serviceRun) trimRunHistory() state.Item {
	//inplace:ok the list was collected for this service
	slices.SortFunc(s.earlierRuns, func(a, b rollout.Task) int { return cmp.Compare(b.Gen, a.Gen) })
	var item state.Item
	runs := map[int]int{} // by slot, without the latest run
	failure := jobs.KeptFailure(s.v, s.earlierRuns, s.now.Log)
	for i, t := range s.earlierRuns {
		if runs[t.Slot]++; runs[t.Slot] < manifest.DefaultHistory && i < maxRetainedTasks || t.ID == failure {
			continue
		}
		if s.node(t.Node) == nil {
			item = append(item, plan.DeleteTask(s.v, t.ID, t.Version)...)
			continue
		}
		t.Desired, t.StopWhy = state.DesiredStop, plan.Reasonf(jobs.ReasonHistory, "the service keeps its last %d runs",
			manifest.DefaultHistory)
		item = append(item, state.Put(t.ID, t.Version, t.Task))
	}
	return item
}

// countActiveTasks counts a job's unfinished tasks, including those still stopping.
func (s *stackRun) countActiveTasks(slots []rollout.Slot) int {
	n := 0
	for _, slot := range slots {
		for _, t := range slot.Tasks {
			stillPresent := t.Report.Phase != state.PhaseGone && !s.isNodeAbsent(t.Node)
			if goesOn := t.Current && t.Desired != state.DesiredStop; !t.Report.HasFinished() && (goesOn || stillPresent) {
				n++
			}
		}
	}
	return n
}

// cleanUpRuns ends the runs of a job that must end, and deletes the oldest finished ones.
func (s *serviceDraft) cleanUpRuns() {
	if s.target.Job() {
		s.item = append(s.item, s.endJobs(s.svc, s.target, s.slots, s.item)...)
		s.item = append(s.item, s.trimRunHistory()...)
	}
}

// runScheduleSteps decides a service that has a schedule, and reports whether it has one.
func (s *serviceDraft) runScheduleSteps() bool {
	if s.target.Schedule == nil {
		return false
	}
	runSteps(s.decision, scheduleSteps, s)
	return true
}

// settleSchedule makes the target the stable spec at once.
func (s *serviceDraft) settleSchedule() {
	s.isNewSchedule = s.svc.Step != state.StepDone
	transition.Settle(s.svc)
	s.svc.After = nil
	s.svc.Watches = false
}

// decideRuns starts and ends the runs of a scheduled service.
func (s *serviceDraft) decideRuns() {
	createTask := func(m rollout.Move, tick time.Time, request string) state.Item {
		s.run = state.Task{Tick: tick, Request: request}
		return s.createTask(s.svc, s.target, m)
	}
	in := jobs.Schedule{View: s.v, Now: s.now, Stack: s.name, Service: s.service, CreateTask: createTask}
	s.item = append(s.item, in.Decide(&s.plan, s.svc, s.target, s.isNewSchedule)...)
}
