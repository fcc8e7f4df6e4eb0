package jobs

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/dependency"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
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

// Schedule is the input of a decision about a scheduled service.
type Schedule struct {
	View           *state.View
	Now            plan.Now
	Stack, Service string
	// CreateTask places and creates the task of a run, which has a tick or a request. It returns nothing if the task
	// has to wait.
	CreateTask func(m rollout.Move, tick time.Time, request string) state.Item
}

// cronRun is one run of Schedule.Decide.
type cronRun struct {
	Schedule
	plan   *plan.Plan
	svc    *state.Service
	target *manifest.Service
	//inplace:ok they are collected for one decision
	tasks   []rollout.Task  // by generation
	changed map[string]bool // IDs of the tasks to write
	item    state.Item
}

// Decide advances the ticks of svc, adds steps and a wake time to p, and returns the changes of its tasks. isNew is set
// in the first decision about the target.
func (s Schedule) Decide(p *plan.Plan, svc *state.Service, target *manifest.Service, isNew bool) state.Item {
	r := cronRun{Schedule: s, plan: p, svc: svc, target: target, changed: map[string]bool{}}
	r.loadRuns()
	tick := r.dueTick()
	if isNew {
		r.announceSchedule()
	}
	r.startRun(tick)
	r.trimHistory()
	for _, t := range r.tasks {
		if r.changed[t.ID] {
			r.item = append(r.item, state.Put(t.ID, t.Version, t.Task))
		}
	}
	return r.item
}

func (r *cronRun) addStep(st plan.Step) {
	st.Stack = r.Stack
	r.plan.Steps = append(r.plan.Steps, st)
}

// announceSchedule emits an event with the first run time of a new spec.
func (r *cronRun) announceSchedule() {
	why := state.Reason{ID: ReasonScheduled, Message: "the schedule is suspended"}
	if t := r.svc.Ticks; t != nil && !t.Next.IsZero() {
		why.Message = "next run at " + r.svc.Ticks.Next.Format(plan.TimeLayout)
	}
	r.addStep(plan.Step{Action: plan.ActUpdate, Cause: plan.CauseRevision, Service: r.Service, Revision: r.svc.Revision, Reason: why})
}

// loadRuns reads the service's tasks and processes their latest reports.
func (r *cronRun) loadRuns() {
	learnt := map[string]bool{}
	for id, e := range r.View.TasksOf(state.ServiceKey(r.Stack, r.Service)) {
		report, _ := r.View.Reports.Get(id)
		t := rollout.Task{Task: e.Value, Version: e.Version, Report: report.Value, Since: report.At}
		r.item = append(r.item, images.RecordDigests(r.View, &t, learnt)...)
		stops := t.Desired == state.DesiredStop
		removed := stops && t.Report.Phase == state.PhaseGone
		orphaned := !r.View.Nodes.Has(t.Node) && (stops || !t.Report.HasFinished())
		if removed || orphaned {
			r.item = append(r.item, plan.DeleteTask(r.View, id, t.Version)...)
			continue
		}
		r.tasks = append(r.tasks, t)
	}
	slices.SortFunc(r.tasks, func(a, b rollout.Task) int { return cmp.Compare(a.Gen, b.Gen) })
	for i := range r.tasks {
		t := &r.tasks[i]
		spec := r.View.FindSpec(t.Spec)
		switch {
		case t.Desired == state.DesiredStop:
		case spec == nil || spec.Schedule == nil:
			r.stop(t, state.Reason{ID: rollout.ReasonUpdate, Message: "the service now runs on a schedule"})
		case t.Report.HasFinished():
			r.recordEnd(t)
			r.releaseAddresses(t)
		case t.End.ID == "" && t.Report.Reason.ID == catalog.TaskSuperseded &&
			dependency.GateOf(r.View, &t.Task).ID == t.Report.Reason.ID:
			r.replaceRun(t)
		default:
			r.enforceDeadlines(t, spec)
		}
	}
}

func (r *cronRun) stop(t *rollout.Task, why state.Reason) {
	t.Desired, t.StopWhy = state.DesiredStop, why
	r.changed[t.ID] = true
	r.addStep(plan.TaskStep(plan.ActStop, plan.CauseRevision, &t.Task, why))
}

// replaceRun requests a run of the target instead of one that its node has refused to start.
func (r *cronRun) replaceRun(t *rollout.Task) {
	r.stop(t, plan.Reasonf(catalog.TaskSuperseded, "superseded by %s before it started", r.svc.Revision))
	if r.svc.Asked == nil && (t.Request != "" || !r.target.Schedule.Suspend) {
		r.svc.Asked = &state.Asked{Request: t.Request, Why: t.Why}
	}
}

// recordEnd marks a run as ended. Only a failure emits an event.
func (r *cronRun) recordEnd(t *rollout.Task) {
	if !t.Ended.IsZero() {
		return
	}
	t.Ended = r.Now.Log
	r.changed[t.ID] = true
	if HasRunFailed(t.Task, t.Report) {
		r.addStep(plan.TaskStep(plan.ActFinish, plan.CauseHeal, &t.Task, RunFailureReason(t.Report)))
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
	r.addStep(plan.TaskStep(plan.ActStop, plan.CauseHeal, &t.Task, why))
}

// enforceDeadlines cancels a run that took too long or did not start in time.
func (r *cronRun) enforceDeadlines(t *rollout.Task, spec *manifest.Service) {
	limited := spec
	if spec.JobLimit.Deadline == 0 { // a commit that adds a deadline also ends the run that hangs
		limited = r.target
	}
	if why := CheckDeadline(r.plan, &t.Task, limited, r.Now); why.ID != "" {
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
	nodeHeld := nodes.IsAbsent(r.View, t.Node) && !r.isLost(t)
	if noDeadline || notPending || nodeHeld {
		return state.Reason{}
	}
	if end := t.Tick.Add(limit); r.Now.Wall.Before(end) {
		r.plan.WakeAt(r.Stack, plan.RecheckAt(r.Now, end))
		return state.Reason{}
	}
	if end := t.Made.Add(minStartTime); r.Now.Log.Before(end) {
		r.plan.WakeAt(r.Stack, end)
		return state.Reason{}
	}
	because := t.Report.Reason
	if nodes.IsAbsent(r.View, t.Node) {
		because = state.Reason{Message: "it was on " + nodes.DescribeAbsent(r.View, t.Node)}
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
	return plan.PassOn(catalog.JobMissed, why, because)
}

// dueTick returns the tick that should start a run now, or the zero time.
func (r *cronRun) dueTick() time.Time {
	sched, cal, wall := r.target.Schedule, r.Now.Calendar, r.Now.Wall.UTC().Round(0)
	if sched.Suspend || cal == nil {
		r.svc.Ticks = SuspendedTicks(r.svc.Ticks)
		if r.svc.Reason.ID == catalog.JobMissed {
			r.clearSkipReason()
		}
		return time.Time{}
	}
	of := strings.TrimSpace(sched.TimeZone + " " + sched.Cron)
	was := r.svc.Ticks
	ahead := was != nil && was.Until.After(wall.Add(maxAhead))
	wrongClock := ahead && wall.Add(maxAhead).After(r.Now.Log)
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
		r.plan.WakeAt(r.Stack, plan.RecheckAt(r.Now, next))
		return time.Time{}
	}
	last := cal.Last(sched.Cron, sched.TimeZone, wall)
	if last.Before(next) { // the time zone rules have changed since Next was stored
		return next
	}
	return last
}

// SuspendedTicks returns the state of an inactive schedule. Ticks during the suspension are
// skipped.
func SuspendedTicks(t *state.Ticks) *state.Ticks {
	if t == nil || t.Of == "" {
		return t
	}
	return &state.Ticks{Until: t.Until}
}

// markTicksHandled records that no tick up to the given time starts a run.
func (r *cronRun) markTicksHandled(of string, until time.Time) {
	sched := r.target.Schedule
	r.svc.Ticks = &state.Ticks{Of: of, Until: until, Next: r.Now.Calendar.Next(sched.Cron, sched.TimeZone, until)}
	if next := r.svc.Ticks.Next; !next.IsZero() {
		r.plan.WakeAt(r.Stack, plan.RecheckAt(r.Now, next))
	}
}

// clearSkipReason clears the reason for a skipped run. A rolled-back service gets a generic failure
// reason, because the original was overwritten.
func (r *cronRun) clearSkipReason() {
	r.svc.Reason = state.Reason{}
	if r.svc.Bad != "" {
		r.svc.Reason = plan.Reasonf(catalog.RolloutFailed, "%s failed", r.svc.BadRevision)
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
	request, runTick := "", tick
	if asked != nil {
		why = asked.Why
		request = asked.Request
		runTick = time.Time{}
	} else if limit := sched.StartingDeadline.Std(); limit > 0 {
		end := tick.Add(limit)
		if !r.Now.Wall.Before(end) {
			r.markTicksHandled(r.svc.Ticks.Of, tick)
			var because state.Reason
			if plan.IsUnschedulable(r.svc.Reason) {
				because = r.svc.Reason
			} else if before := r.activeRun(); before != "" && sched.Concurrency == manifest.ConcurrencyForbid {
				because = plan.OfTask(before, state.Reason{Message: before + " is still running"})
			}
			r.svc.Reason = missedRunReason(tick, sched, because)
			r.addStep(plan.Step{Action: plan.ActRefuse, Service: r.Service, Revision: r.svc.Revision, Reason: r.svc.Reason})
			return
		}
		r.plan.WakeAt(r.Stack, plan.RecheckAt(r.Now, end))
	}
	slot, busy := r.freeSlot()
	if busy && sched.Concurrency == manifest.ConcurrencyForbid {
		r.reportBlockedSchedule(tick)
		return
	}
	replacesRun := busy && sched.Concurrency == manifest.ConcurrencyReplace
	made := r.CreateTask(rollout.Move{Verb: rollout.Make, Slot: slot, Ready: replacesRun, Why: why}, runTick, request)
	if len(made) == 0 {
		return
	}
	r.item = append(r.item, made...)
	if r.svc.Reason.ID == catalog.JobMissed {
		r.clearSkipReason()
	}
	id := state.TaskID(r.Stack, r.Service, slot, r.svc.Gen)
	for i := range r.tasks {
		t := &r.tasks[i]
		switch {
		case t.Report.HasEnded():
		case r.isLost(t):
			r.cancel(t,
				plan.Reasonf(catalog.TaskNodeGone, "%s started without waiting for this run, which was on %s",
					id, nodes.DescribeAbsent(r.View, t.Node)))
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
	if tick.IsZero() || r.svc.Reason.ID == catalog.JobMissed {
		return
	}
	first := r.svc.Ticks.Next
	limit := first
	for i := 1; i < maxBlockedTicks && !limit.IsZero(); i++ {
		limit = r.Now.Calendar.Next(r.target.Schedule.Cron, r.target.Schedule.TimeZone, limit)
	}
	limit = plan.Earlier(limit, first.Add(maxBlockedTime))
	if r.Now.Wall.Before(limit) {
		r.plan.WakeAt(r.Stack, plan.RecheckAt(r.Now, limit))
		return
	}
	run := r.activeRun()
	r.svc.Reason = plan.OfTask(run, plan.Reasonf(catalog.JobMissed, "the run scheduled for %s has not started, because %s is still "+
		"running", first.Format(plan.TimeLayout), run).Advise("set x-gitops.job.deadline to end runs that hang"))
	r.addStep(plan.Step{Action: plan.ActRefuse, Service: r.Service, Revision: r.svc.Revision, Reason: r.svc.Reason})
}

// isActive reports whether a run has not been seen to end, and is not lost.
func (r *cronRun) isActive(t *rollout.Task) bool { return !t.Report.HasEnded() && !r.isLost(t) }

// isLost reports whether a task is on a lost node that is not held.
func (r *cronRun) isLost(t *rollout.Task) bool {
	e, _ := r.View.Nodes.Get(t.Node)
	return nodes.IsAbsent(r.View, t.Node) && (e.Value.Gone == nil || !e.Value.Gone.Held)
}

// activeRun returns the ID of the newest run that is still active, or "".
func (r *cronRun) activeRun() string {
	for i := range slices.Backward(r.tasks) {
		if t := &r.tasks[i]; r.isActive(t) {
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
		if t := &r.tasks[i]; r.isActive(t) {
			taken[t.Slot] = true
		}
	}
	slot = 1
	for r.target.Schedule.Concurrency == manifest.ConcurrencyAllow && taken[slot] {
		slot++
	}
	return slot, len(taken) > 0
}

// startPreparedRuns starts a prepared run once the runs it replaces have ended.
func (r *cronRun) startPreparedRuns() {
	for i := range r.tasks {
		t := &r.tasks[i]
		if t.Desired != state.DesiredReady || t.End.ID != "" {
			continue
		}
		if slices.ContainsFunc(r.tasks[:i], func(o rollout.Task) bool { return r.isActive(&o) }) {
			continue
		}
		t.Desired, t.Made = state.DesiredRun, r.Now.Log
		r.changed[t.ID] = true
		r.addStep(plan.TaskStep(plan.ActStart, plan.CauseHeal, &t.Task, t.Why))
	}
}

// trimHistory removes the finished runs that exceed the history limit.
func (r *cronRun) trimHistory() {
	kept, failure := 0, KeptFailure(r.View, r.tasks, r.Now.Log)
	for i := range slices.Backward(r.tasks) {
		t := &r.tasks[i]
		if t.Ended.IsZero() || t.Desired == state.DesiredStop {
			continue
		}
		if kept++; kept <= r.target.Schedule.History || r.changed[t.ID] || t.ID == failure {
			continue
		}
		if !r.View.Nodes.Has(t.Node) {
			r.item = append(r.item, plan.DeleteTask(r.View, t.ID, t.Version)...)
			continue
		}
		t.Desired, t.StopWhy = state.DesiredStop, plan.Reasonf(ReasonHistory, "the service keeps %s",
			state.Count(r.target.Schedule.History, "earlier run"))
		r.changed[t.ID] = true
	}
}

const (
	// maxAhead is how far handled ticks may be ahead of the wall clock. Anything later came from a
	// wrong clock and is discarded, unless log time shows that this clock is the slow one.
	maxAhead = 24 * time.Hour
	// minStartTime is the least time that a run gets to pull its image and report its start.
	minStartTime = time.Minute
)
