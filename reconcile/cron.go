package reconcile

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/internal/dependency"
	"github.com/gitopsd/gitopsd/reconcile/internal/images"
	"github.com/gitopsd/gitopsd/reconcile/internal/nodes"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file runs scheduled services. Each tick creates one task, which is retained with its log
// after it ends.
//
// A tick is a wall time and never creates two tasks: the write that creates the task also marks the
// tick as handled, using compare-and-set. Leader changes, retries and slow clocks therefore cannot
// repeat a run. A fast clock starts it early. After a period without a leader, only the latest
// missed tick runs, if startingDeadline allows.
//
// A run is never rescheduled. If its node is lost, the next run starts anyway, and the old run is
// canceled when the node returns.

// cronRun decides one scheduled service.
type cronRun struct {
	*serviceRun
	svc     *state.Service
	target  *manifest.Service
	tasks   []rollout.Task  // by generation
	changed map[string]bool // IDs of the tasks to write
	item    state.Item
}

// decideSchedule returns the task changes of a scheduled service.
func (s *serviceRun) decideSchedule(svc *state.Service, target *manifest.Service) state.Item {
	if s.rollBackWithOthers(svc) {
		return nil
	}
	r := cronRun{serviceRun: s, svc: svc, target: target, changed: map[string]bool{}}
	news := svc.Step != state.StepDone
	svc.Step, svc.Failed, svc.Stage, svc.StageAt = state.StepDone, nil, 0, time.Time{}
	svc.Aside, svc.After, svc.Watches = nil, nil, false
	svc.Stable, svc.StableRevision, svc.Kept = svc.Target, svc.Revision, nil
	if s.dry == nil {
		r.loadRuns()
		tick := r.dueTick()
		if news {
			r.announceSchedule()
		}
		r.startRun(tick)
		r.trimHistory()
		for _, t := range r.tasks {
			if r.changed[t.ID] {
				r.item = append(r.item, state.Put(t.ID, t.Version, t.Task))
			}
		}
	}
	return r.item
}

// announceSchedule emits an event with the first run time of a new spec.
func (r *cronRun) announceSchedule() {
	why := state.Reason{ID: ReasonScheduled, Message: "the schedule is suspended"}
	if t := r.svc.Ticks; t != nil && !t.Next.IsZero() {
		why.Message = "next run at " + r.svc.Ticks.Next.Format(plan.TimeLayout)
	}
	r.addStep(Step{Action: ActUpdate, Cause: CauseRevision, Service: r.service, Revision: r.svc.Revision, Reason: why})
}

// loadRuns reads the service's tasks and processes their latest reports.
func (r *cronRun) loadRuns() {
	learnt := map[string]bool{}
	for id, e := range r.v.TasksOf(r.key) {
		t := rollout.Task{Task: e.Value, Version: e.Version}
		if rep, ok := r.v.Reports.Get(id); ok {
			t.Report, t.Since = rep.Value, rep.At
		}
		r.item = append(r.item, images.RecordDigests(r.v, &t, learnt)...)
		stops := t.Desired == state.DesiredStop
		removed := stops && t.Report.Phase == state.PhaseGone
		orphaned := r.node(t.Node) == nil && (stops || !t.Report.HasFinished())
		if removed || orphaned {
			r.item = append(r.item, plan.DeleteTask(r.v, id, t.Version)...)
			continue
		}
		r.tasks = append(r.tasks, t)
	}
	slices.SortFunc(r.tasks, func(a, b rollout.Task) int { return cmp.Compare(a.Gen, b.Gen) })
	for i := range r.tasks {
		t := &r.tasks[i]
		spec, _ := r.spec(t.Spec)
		switch {
		case t.Desired == state.DesiredStop:
		case spec == nil || spec.Schedule == nil:
			r.stop(t, state.Reason{ID: rollout.ReasonUpdate, Message: "the service now runs on a schedule"})
		case t.Report.HasFinished():
			r.recordEnd(t)
			r.releaseAddresses(t)
		case t.End.ID == "" && t.Report.Reason.ID == converge.ReasonSuperseded && dependency.GateOf(r.v, &t.Task).ID == t.Report.Reason.ID:
			r.replaceRun(t)
		default:
			r.enforceDeadlines(t, spec)
		}
	}
}

func (r *cronRun) stop(t *rollout.Task, why state.Reason) {
	t.Desired, t.StopWhy = state.DesiredStop, why
	r.changed[t.ID] = true
	r.addStep(plan.TaskStep(ActStop, CauseRevision, &t.Task, why))
}

// replaceRun requests a run of the target instead of one that its node has refused to start.
func (r *cronRun) replaceRun(t *rollout.Task) {
	r.stop(t, plan.Reasonf(rollout.ReasonSuperseded, "superseded by %s before it started", r.svc.Revision))
	if r.svc.Asked == nil && (t.Request != "" || !r.target.Schedule.Suspend) {
		r.svc.Asked = &state.Asked{Request: t.Request, Why: t.Why}
	}
}

// recordEnd marks a run as ended. Only a failure emits an event.
func (r *cronRun) recordEnd(t *rollout.Task) {
	if !t.Ended.IsZero() {
		return
	}
	t.Ended = r.now.Log
	r.changed[t.ID] = true
	if hasRunFailed(t.Task, t.Report) {
		r.addStep(plan.TaskStep(ActFinish, CauseHeal, &t.Task, runFailureReason(t.Report)))
	}
}

// releaseAddresses frees the addresses of a finished run once its node has detached it.
func (r *cronRun) releaseAddresses(t *rollout.Task) {
	if t.Report.Released && len(t.Addrs) > 0 {
		t.Addrs = nil
		r.changed[t.ID] = true
	}
}

// cancel ends a run but keeps its task and log.
func (r *cronRun) cancel(t *rollout.Task, why state.Reason) {
	if t.End.ID != "" {
		return
	}
	t.End = why
	r.changed[t.ID] = true
	r.addStep(plan.TaskStep(ActStop, CauseHeal, &t.Task, why))
}

// enforceDeadlines cancels a run that took too long or did not start in time.
func (r *cronRun) enforceDeadlines(t *rollout.Task, spec *manifest.Service) {
	limited := spec
	if spec.JobLimit.Deadline == 0 { // a commit that adds a deadline also ends the run that hangs
		limited = r.target
	}
	if why := r.checkJobDeadline(t.Task, limited); why.ID != "" {
		r.cancel(t, why)
	} else if why := r.checkStartingDeadline(t, spec.Schedule); why.ID != "" {
		r.cancel(t, why)
	}
}

// checkStartingDeadline returns a reason if the node could not start a run within startingDeadline,
// for example because the registry was down.
func (r *cronRun) checkStartingDeadline(t *rollout.Task, sched *manifest.Schedule) state.Reason {
	limit := sched.StartingDeadline.Std()
	noDeadline := limit == 0 || t.Tick.IsZero()
	notPending := t.Desired != state.DesiredRun || t.End.ID != "" || converge.HasBegun(t.Report)
	nodeHeld := r.isNodeAbsent(t.Node) && !r.isLost(t)
	if noDeadline || notPending || nodeHeld {
		return state.Reason{}
	}
	if end := t.Tick.Add(limit); r.now.Wall.Before(end) {
		r.plan.WakeAt(r.name, plan.RecheckAt(r.now, end))
		return state.Reason{}
	}
	if end := t.Made.Add(minStartTime); r.now.Log.Before(end) {
		r.plan.WakeAt(r.name, end)
		return state.Reason{}
	}
	because := t.Report.Reason
	if r.isNodeAbsent(t.Node) {
		because = state.Reason{Message: "it was on " + nodes.DescribeAbsent(r.v, t.Node)}
	}
	return missedRunReason(t.Tick, sched, because)
}

// missedRunReason explains why a tick has no run.
func missedRunReason(tick time.Time, sched *manifest.Schedule, because state.Reason) state.Reason {
	why := fmt.Sprintf("the run scheduled for %s did not start within its startingDeadline of %s",
		tick.Format(plan.TimeLayout), sched.StartingDeadline)
	if because.Message != "" {
		why += ": "
	}
	return plan.PassOn(ReasonMissed, why, because)
}

// dueTick returns the tick that should start a run now, or the zero time.
func (r *cronRun) dueTick() time.Time {
	sched, cal, wall := r.target.Schedule, r.now.Calendar, r.now.Wall.UTC().Round(0)
	if sched.Suspend || cal == nil {
		r.svc.Ticks = suspendedTicks(r.svc.Ticks)
		if r.svc.Reason.ID == ReasonMissed {
			r.clearSkipReason()
		}
		return time.Time{}
	}
	of := strings.TrimSpace(sched.TimeZone + " " + sched.Cron)
	was := r.svc.Ticks
	ahead := was != nil && was.Until.After(wall.Add(maxAhead))
	wrongClock := ahead && wall.Add(maxAhead).After(r.now.Log)
	if was == nil || was.Of != of || wrongClock { // start counting ticks from now
		from := wall
		if was != nil && !ahead && was.Until.After(wall) {
			from = was.Until
		}
		r.markTicksHandled(of, from)
	}
	next := r.svc.Ticks.Next
	switch {
	case next.IsZero():
		return next
	case wall.Before(next):
		r.plan.WakeAt(r.name, plan.RecheckAt(r.now, next))
		return time.Time{}
	}
	last := cal.Last(sched.Cron, sched.TimeZone, wall)
	if last.Before(next) { // the time zone rules have changed since Next was stored
		return next
	}
	return last
}

// suspendedTicks returns the state of an inactive schedule. Ticks during the suspension are
// skipped.
func suspendedTicks(t *state.Ticks) *state.Ticks {
	if t == nil || t.Of == "" {
		return t
	}
	return &state.Ticks{Until: t.Until}
}

// markTicksHandled records that no tick up to the given time starts a run.
func (r *cronRun) markTicksHandled(of string, until time.Time) {
	sched := r.target.Schedule
	r.svc.Ticks = &state.Ticks{Of: of, Until: until, Next: r.now.Calendar.Next(sched.Cron, sched.TimeZone, until)}
	if next := r.svc.Ticks.Next; !next.IsZero() {
		r.plan.WakeAt(r.name, plan.RecheckAt(r.now, next))
	}
}

// clearSkipReason clears the reason for a skipped run. A rolled-back service gets a generic failure
// reason, because the original was overwritten.
func (r *cronRun) clearSkipReason() {
	r.svc.Reason = state.Reason{}
	if r.svc.Bad != "" {
		r.svc.Reason = plan.Reasonf(rollout.ReasonFailed, "%s failed", r.svc.BadRevision)
	}
}

// startRun creates a manually requested run, or otherwise the run for the tick, unless it must
// wait.
func (r *cronRun) startRun(tick time.Time) {
	r.startPreparedRuns()
	sched, asked := r.target.Schedule, r.svc.Asked
	if tick.IsZero() && asked == nil {
		if plan.IsUnschedulable(r.svc.Reason) {
			r.clearSkipReason()
		}
		return
	}
	why := state.Reason{ID: ReasonTick, Message: "scheduled for " + tick.Format(plan.TimeLayout)}
	if asked != nil {
		why, r.run.Request = asked.Why, asked.Request
	} else {
		r.run.Tick = tick
		if limit := sched.StartingDeadline.Std(); limit > 0 {
			end := tick.Add(limit)
			if !r.now.Wall.Before(end) {
				r.markTicksHandled(r.svc.Ticks.Of, tick)
				var because state.Reason
				if plan.IsUnschedulable(r.svc.Reason) {
					because = r.svc.Reason
				} else if before := r.activeRun(); before != "" && sched.Concurrency == manifest.ConcurrencyForbid {
					because = plan.OfTask(before, state.Reason{Message: before + " is still running"})
				}
				r.svc.Reason = missedRunReason(tick, sched, because)
				r.addStep(Step{Action: ActRefuse, Service: r.service, Revision: r.svc.Revision, Reason: r.svc.Reason})
				return
			}
			r.plan.WakeAt(r.name, plan.RecheckAt(r.now, end))
		}
	}
	slot, busy := r.freeSlot()
	if busy && sched.Concurrency == manifest.ConcurrencyForbid {
		r.reportBlockedSchedule(tick)
		return
	}
	made := r.createTask(r.svc, r.target, rollout.Move{Verb: rollout.Make, Slot: slot, Ready: busy &&
		sched.Concurrency == manifest.ConcurrencyReplace, Why: why})
	if len(made) == 0 {
		return
	}
	r.item = append(r.item, made...)
	if r.svc.Reason.ID == ReasonMissed {
		r.clearSkipReason()
	}
	id := state.TaskID(r.name, r.service, slot, r.svc.Gen)
	for i := range r.tasks {
		t := &r.tasks[i]
		switch {
		case !r.mayBeRunning(t):
		case r.isLost(t):
			r.cancel(t,
				plan.Reasonf(ReasonNodeGone, "%s started without waiting for this run, which was on %s",
					id, nodes.DescribeAbsent(r.v, t.Node)))
		case sched.Concurrency == manifest.ConcurrencyReplace:
			r.cancel(t, plan.Reasonf(ReasonReplacedRun, "replaced by %s (concurrency: replace)", id))
		}
	}
	if asked != nil {
		r.svc.Asked = nil
		return
	}
	r.markTicksHandled(r.svc.Ticks.Of, tick)
}

// A run that is still active may delay the next one until this many ticks are due, or for this long.
const (
	maxBlockedTicks = 3
	maxBlockedTime  = time.Hour
)

// reportBlockedSchedule sets the service's reason once an active run has held up the schedule for too long.
func (r *cronRun) reportBlockedSchedule(tick time.Time) {
	if tick.IsZero() || r.svc.Reason.ID == ReasonMissed {
		return
	}
	first := r.svc.Ticks.Next
	limit := first
	for i := 1; i < maxBlockedTicks && !limit.IsZero(); i++ {
		limit = r.now.Calendar.Next(r.target.Schedule.Cron, r.target.Schedule.TimeZone, limit)
	}
	if latest := first.Add(maxBlockedTime); limit.IsZero() || limit.After(latest) {
		limit = latest
	}
	if r.now.Wall.Before(limit) {
		r.plan.WakeAt(r.name, plan.RecheckAt(r.now, limit))
		return
	}
	run := r.activeRun()
	r.svc.Reason = plan.OfTask(run, plan.Reasonf(ReasonMissed, "the run scheduled for %s has not started, because %s is still "+
		"running", first.Format(plan.TimeLayout), run).Advise("set x-gitops.job.deadline to end runs that hang"))
	r.addStep(Step{Action: ActRefuse, Service: r.service, Revision: r.svc.Revision, Reason: r.svc.Reason})
}

// mayBeRunning reports whether the task has not been seen to end.
func (r *cronRun) mayBeRunning(t *rollout.Task) bool {
	return !t.Report.HasEnded()
}

// isLost reports whether a task is on a lost node that is not held.
func (r *cronRun) isLost(t *rollout.Task) bool {
	e, _ := r.v.Nodes.Get(t.Node)
	return r.isNodeAbsent(t.Node) && (e.Value.Gone == nil || !e.Value.Gone.Held)
}

// activeRun returns the ID of the newest run that is still active, or "".
func (r *cronRun) activeRun() string {
	for i := range slices.Backward(r.tasks) {
		if t := &r.tasks[i]; r.mayBeRunning(t) && !r.isLost(t) {
			return t.ID
		}
	}
	return ""
}

// freeSlot returns the slot for a new run, and whether another run is active. Concurrent runs get
// separate slots and therefore separate anonymous volumes.
func (r *cronRun) freeSlot() (slot int, busy bool) {
	taken := map[int]bool{}
	for i := range r.tasks {
		if t := &r.tasks[i]; r.mayBeRunning(t) && !r.isLost(t) {
			busy = true
			taken[t.Slot] = true
		}
	}
	slot = 1
	for r.target.Schedule.Concurrency == manifest.ConcurrencyAllow && taken[slot] {
		slot++
	}
	return slot, busy
}

// startPreparedRuns starts a prepared run once the runs it replaces have ended.
func (r *cronRun) startPreparedRuns() {
	for i := range r.tasks {
		t := &r.tasks[i]
		if t.Desired != state.DesiredReady || t.End.ID != "" {
			continue
		}
		if slices.ContainsFunc(r.tasks[:i], func(o rollout.Task) bool { return r.mayBeRunning(&o) && !r.isLost(&o) }) {
			continue
		}
		t.Desired, t.Made = state.DesiredRun, r.now.Log
		r.changed[t.ID] = true
		r.addStep(plan.TaskStep(ActStart, CauseHeal, &t.Task, t.Why))
	}
}

// trimHistory removes the finished runs that exceed the history limit.
func (r *cronRun) trimHistory() {
	kept := 0
	for i := range slices.Backward(r.tasks) {
		t := &r.tasks[i]
		if t.Ended.IsZero() || t.Desired == state.DesiredStop {
			continue
		}
		if kept++; kept <= r.target.Schedule.History || r.changed[t.ID] {
			continue
		}
		if r.node(t.Node) == nil {
			r.item = append(r.item, plan.DeleteTask(r.v, t.ID, t.Version)...)
			continue
		}
		t.Desired, t.StopWhy = state.DesiredStop, plan.Reasonf(ReasonHistory, "the service keeps %s",
			state.Count(r.target.Schedule.History, "earlier run"))
		r.changed[t.ID] = true
	}
}
