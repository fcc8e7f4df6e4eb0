package reconcile

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file holds what makes a service run by a schedule. It has no standing task: each tick makes one, which ends, and is kept for a while with its log.
//
// A tick is a moment of wall time, and never makes a second task: the write that makes the task says, too, that all ticks up to that one are dealt with, and replaces the
// service as it was read. So it does not matter who leads, how often it is tried, and whose clock is late. A clock that is ahead makes a run early, and that tick none later.
// After a time without a leader the last tick that was missed makes its run, if startingDeadline allows it, and those before it don't.
//
// A run is never made again on another node. One on a node that is gone may go on there; the next run does not wait for it, and ends it when the node is back.

// Reasons that jobs and schedules give.
const (
	ReasonTick        = "job.tick"
	ReasonScheduled   = "job.scheduled"
	ReasonMissed      = "job.missed"
	ReasonReplacedRun = "job.replaced"
	ReasonJobDeadline = "job.deadline"
	ReasonJobFailed   = "job.failed"
	ReasonHistory     = "job.history"
)

// Jobs that have no schedule run once for each spec of their own: they are rolled out as other services are (rollout), and what differs is here. One that fails is not
// replaced by tasks of the spec before, which did their work already: its rollout stalls, and so do those of the services that wait for it to complete. Where the stack goes
// back, or a person aborts it, what ran stays as it is.

const (
	// clockLook is how soon a schedule is looked at again at the latest: wall clocks are set, and go on while a machine sleeps.
	clockLook = time.Minute
	// maxAhead is how far the ticks that were dealt with may lie ahead of the wall clock. What is further ahead was written by a clock that was wrong, and would keep the
	// service from running until then; unless log time says that it is this clock that is behind.
	maxAhead = 24 * time.Hour
	// startTime is how long a run that was made in time has to begin at the least, with the pull of its image, and the report of it.
	startTime = time.Minute
	// mostEarlier is how many tasks a job without a schedule keeps of the runs before its last one. They keep their addresses, and places on the disks of their nodes.
	mostEarlier = 10
)

// runs are the tasks of a scheduled service while it is decided.
type runs struct {
	*stackRun
	name    string
	svc     *state.Service
	target  *manifest.Service
	tasks   []rollout.Task  // by generation
	changed map[string]bool // those to be written
	item    state.Item
}

// scheduled decides a service that runs by a schedule.
func (s *stackRun) scheduled(name string, e state.Entry[state.Service], svc state.Service, target *manifest.Service, item state.Item) {
	if s.goesAlong(name, e.Version, svc, item) {
		return
	}
	r := runs{stackRun: s, name: name, svc: &svc, target: target, changed: map[string]bool{}, item: item}
	news := svc.Step != state.StepDone
	svc.Step, svc.Failed, svc.Stage, svc.StageAt, svc.Aside, svc.After, svc.Watches = state.StepDone, nil, 0, time.Time{}, nil, nil, false
	svc.Stable, svc.StableRevision, svc.Kept = svc.Target, svc.Revision, nil
	if s.dry == nil {
		r.gather()
		tick := r.tick()
		if news {
			r.tell()
		}
		r.begin(tick)
		r.collect()
		for _, t := range r.tasks {
			if r.changed[t.ID] {
				r.item = append(r.item, state.Put(t.ID, t.Version, t.Task))
			}
		}
	}
	s.services[name] = &svc
	if !svc.Equal(&e.Value) {
		r.item = append(r.item, state.Put(state.ServiceKey(s.name, name), e.Version, svc))
	}
	if len(r.item) > 0 {
		s.plan.Items = append(s.plan.Items, r.item)
	}
}

// tell says when a new spec runs first: nothing starts because of it.
func (r *runs) tell() {
	why := state.Reason{ID: ReasonScheduled, Message: "the schedule is suspended"}
	if t := r.svc.Ticks; t != nil && !t.Next.IsZero() {
		why.Message = "next run at " + r.svc.Ticks.Next.Format(stamp)
	}
	r.step(Step{Action: ActUpdate, Cause: CauseRevision, Service: r.name, Revision: r.svc.Revision, Reason: why})
}

// gather finds the tasks of the service, with what became of them since they were looked at last.
func (r *runs) gather() {
	learnt := map[string]bool{}
	for id, e := range r.v.TasksOf(state.ServiceKey(r.stackRun.name, r.name)) {
		t := rollout.Task{Task: e.Value, Version: e.Version}
		if rep, ok := r.v.Reports.Get(id); ok {
			t.Report, t.Since = rep.Value, rep.At
		}
		r.item = append(r.item, r.learn(&t, learnt)...)
		stops := t.Desired == state.DesiredStop
		if stops && t.Report.Phase == state.PhaseGone || r.node(t.Node) == nil && (stops || !over(t.Report)) {
			r.item = append(r.item, forget(r.v, id, t.Version)...)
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
		case over(t.Report):
			r.ended(t)
		default:
			r.expire(t, spec)
		}
	}
}

func (r *runs) stop(t *rollout.Task, why state.Reason) {
	t.Desired, t.StopWhy = state.DesiredStop, why
	r.changed[t.ID] = true
	r.step(Step{Action: ActStop, Cause: CauseRevision, Service: r.name, Task: t.ID, Node: t.Node, Revision: t.Revision, Reason: why})
}

// ended notes that a run is over. That one ended well is no event: the next one tells as much.
func (r *runs) ended(t *rollout.Task) {
	if !t.Ended.IsZero() {
		return
	}
	t.Ended = r.now.Log
	r.changed[t.ID] = true
	if failedItself(t.Task, t.Report) {
		r.step(Step{Action: ActFinish, Cause: CauseHeal, Service: r.name, Task: t.ID, Node: t.Node, Revision: t.Revision, Reason: failedRun(t.Report)})
	}
}

// failedItself says whether a run failed. That another one takes its place is what its schedule asks for.
func failedItself(t state.Task, r state.Report) bool {
	return r.Phase == state.PhaseFailed && t.End.ID != ReasonReplacedRun
}

// failedRun is why a run failed.
func failedRun(r state.Report) state.Reason {
	if r.Reason.ID == ReasonMissed {
		return r.Reason
	}
	return state.Reason{ID: ReasonJobFailed, Message: "run failed: " + cmp.Or(r.Reason.Message, fmt.Sprintf("exited with code %d", r.ExitCode))}
}

// end has a run end that goes on, or may.
func (r *runs) end(t *rollout.Task, why state.Reason) {
	if t.End.ID != "" {
		return
	}
	t.End = why
	r.changed[t.ID] = true
	r.step(Step{Action: ActStop, Cause: CauseHeal, Service: r.name, Task: t.ID, Node: t.Node, Revision: t.Revision, Reason: why})
}

// expire ends a run that takes longer than its spec allows, or that did not begin in time.
func (r *runs) expire(t *rollout.Task, spec *manifest.Service) {
	if why := r.overdue(t.Task, spec); why.ID != "" {
		r.end(t, why)
	} else if why := r.unbegun(t, spec.Schedule); why.ID != "" {
		r.end(t, why)
	}
}

// unbegun says why a run is left out that was made, where its node could not begin it within the startingDeadline: a registry did not answer, or the node is gone.
func (r *runs) unbegun(t *rollout.Task, sched *manifest.Schedule) state.Reason {
	limit := sched.StartingDeadline.Std()
	if limit == 0 || t.Tick.IsZero() || t.Desired != state.DesiredRun || t.End.ID != "" || begun(t.Report) || r.absent(t.Node) && !r.lost(t) {
		return state.Reason{}
	}
	if end := t.Tick.Add(limit); r.now.Wall.Before(end) {
		r.look(end)
		return state.Reason{}
	}
	if end := t.Made.Add(startTime); r.now.Log.Before(end) {
		r.plan.wake(r.stackRun.name, end)
		return state.Reason{}
	}
	because := t.Report.Reason.Message
	if r.absent(t.Node) {
		because = "it was on " + absence(r.v, t.Node)
	}
	return missed(t.Tick, sched, because)
}

// begun says whether any container of a task ran, as far as its node told.
func begun(r state.Report) bool {
	switch r.Phase {
	case state.PhasePending, state.PhasePulling, state.PhaseCreated:
		return r.Ended.ID != ""
	case state.PhaseWaiting:
		return r.Ended.ID != "" || r.Reason.ID == converge.ReasonInit || r.Reason.ID == converge.ReasonOrder
	}
	return true
}

// missed is why a tick has no run.
func missed(tick time.Time, sched *manifest.Schedule, because string) state.Reason {
	why := fmt.Sprintf("the run scheduled for %s did not start within its startingDeadline of %s", tick.Format(stamp), sched.StartingDeadline)
	if because != "" {
		why += ": " + because
	}
	return state.Reason{ID: ReasonMissed, Message: why}
}

// overdue says why a task of a job is to end, where it takes longer than its spec allows. Its time begins when it is told to run.
func (s *stackRun) overdue(t state.Task, spec *manifest.Service) state.Reason {
	limit := spec.JobLimit.Deadline
	if limit == 0 || t.Desired != state.DesiredRun || t.End.ID != "" {
		return state.Reason{}
	}
	if end := t.Made.Add(limit.Std()); s.now.Log.Before(end) {
		s.plan.wake(s.name, end)
		return state.Reason{}
	}
	return state.Reason{ID: ReasonJobDeadline, Message: fmt.Sprintf("exceeded its deadline of %s", limit)}
}

// tick is the tick that is to make a run now; zero = there is none.
func (r *runs) tick() time.Time {
	sched, cal, wall := r.target.Schedule, r.now.Calendar, r.now.Wall.UTC().Round(0)
	if sched.Suspend || cal == nil {
		if r.svc.Ticks = resting(r.svc.Ticks); r.svc.Reason.ID == ReasonMissed {
			r.hushed()
		}
		return time.Time{}
	}
	of := strings.TrimSpace(sched.TimeZone + " " + sched.Cron)
	was := r.svc.Ticks
	ahead := was != nil && was.Until.After(wall.Add(maxAhead))
	if was == nil || was.Of != of || ahead && wall.Add(maxAhead).After(r.now.Log) { // what comes from now on
		from := wall
		if was != nil && !ahead && was.Until.After(wall) {
			from = was.Until
		}
		r.pass(of, from)
	}
	next := r.svc.Ticks.Next
	switch {
	case next.IsZero():
		return next
	case wall.Before(next):
		r.look(next)
		return time.Time{}
	}
	last := cal.Last(sched.Cron, sched.TimeZone, wall)
	if last.Before(next) { // time zones changed their rules since it was written
		return next
	}
	return last
}

// resting is what stays of a schedule that makes no runs for now: which ticks were dealt with. Those that come meanwhile count as that, too.
func resting(t *state.Ticks) *state.Ticks {
	if t == nil || t.Of == "" {
		return t
	}
	return &state.Ticks{Until: t.Until}
}

// pass says that the ticks up to a moment are dealt with.
func (r *runs) pass(of string, until time.Time) {
	sched := r.target.Schedule
	r.svc.Ticks = &state.Ticks{Of: of, Until: until, Next: r.now.Calendar.Next(sched.Cron, sched.TimeZone, until)}
	if next := r.svc.Ticks.Next; !next.IsZero() {
		r.look(next)
	}
}

// look asks to decide again at a moment of wall time.
func (s *stackRun) look(at time.Time) {
	s.plan.wake(s.name, s.now.Log.Add(max(0, min(at.Sub(s.now.Wall), clockLook))))
}

// hushed forgets why a run did not begin. A service that went back still says so: what it was exactly gave way to that reason.
func (r *runs) hushed() {
	r.svc.Reason = state.Reason{}
	if r.svc.Bad != "" {
		r.svc.Reason = state.Reason{ID: rollout.ReasonFailed, Message: fmt.Sprintf("%s failed", r.svc.BadRevision)}
	}
}

// begin makes the run that a person asked for, or else that of a tick, unless it has to wait.
func (r *runs) begin(tick time.Time) {
	r.release()
	sched, asked := r.target.Schedule, r.svc.Asked
	if tick.IsZero() && asked == nil {
		if noPlace(r.svc.Reason) {
			r.hushed()
		}
		return
	}
	why := state.Reason{ID: ReasonTick, Message: "scheduled for " + tick.Format(stamp)}
	if asked != nil {
		why, r.run.Request = asked.Why, asked.Request
	} else {
		r.run.Tick = tick
		if limit := sched.StartingDeadline.Std(); limit > 0 {
			end := tick.Add(limit)
			if !r.now.Wall.Before(end) {
				r.pass(r.svc.Ticks.Of, tick)
				because := ""
				if noPlace(r.svc.Reason) {
					because = r.svc.Reason.Message
				} else if before := r.before(); before != "" && sched.Concurrency == manifest.ConcurrencyForbid {
					because = before + " is still running"
				}
				r.svc.Reason = missed(tick, sched, because)
				r.step(Step{Action: ActRefuse, Service: r.name, Revision: r.svc.Revision, Reason: r.svc.Reason})
				return
			}
			r.look(end)
		}
	}
	slot, busy := r.room()
	if busy && sched.Concurrency == manifest.ConcurrencyForbid {
		return
	}
	made := r.make(r.name, r.svc, r.target, rollout.Move{Verb: rollout.Make, Slot: slot, Ready: busy && sched.Concurrency == manifest.ConcurrencyReplace, Why: why})
	if len(made) == 0 {
		return
	}
	r.item = append(r.item, made...)
	if r.svc.Reason.ID == ReasonMissed {
		r.hushed()
	}
	id := state.TaskID(r.stackRun.name, r.name, slot, r.svc.Gen)
	for i := range r.tasks {
		t := &r.tasks[i]
		switch {
		case !r.goesOn(t):
		case r.lost(t):
			r.end(t, state.Reason{ID: ReasonNodeGone, Message: fmt.Sprintf("%s started without waiting for this run, which was on %s", id, absence(r.v, t.Node))})
		case sched.Concurrency == manifest.ConcurrencyReplace:
			r.end(t, state.Reason{ID: ReasonReplacedRun, Message: fmt.Sprintf("replaced by %s (concurrency: replace)", id)})
		}
	}
	if asked != nil {
		r.svc.Asked = nil
		return
	}
	r.pass(r.svc.Ticks.Of, tick)
}

// goesOn says whether something of a task may run.
func (r *runs) goesOn(t *rollout.Task) bool {
	return !over(t.Report) && t.Report.Phase != state.PhaseGone
}

// lost says whether a task is on a node that is gone, and that nobody waits for.
func (r *runs) lost(t *rollout.Task) bool {
	e, _ := r.v.Nodes.Get(t.Node)
	return r.absent(t.Node) && (e.Value.Gone == nil || !e.Value.Gone.Held)
}

// before is the newest run that goes on, and that the next one may have to wait for; empty = there is none.
func (r *runs) before() string {
	for i := range slices.Backward(r.tasks) {
		if t := &r.tasks[i]; r.goesOn(t) && !r.lost(t) {
			return t.ID
		}
	}
	return ""
}

// room is the slot for a new run, and whether an earlier one goes on. Runs that go on side by side have slots of their own, and so anonymous volumes of their own.
func (r *runs) room() (slot int, busy bool) {
	taken := map[int]bool{}
	for i := range r.tasks {
		if t := &r.tasks[i]; r.goesOn(t) && !r.lost(t) {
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

// release lets the newest run begin that was made ready, once those that it replaces are over.
func (r *runs) release() {
	for i := range r.tasks {
		t := &r.tasks[i]
		if t.Desired != state.DesiredReady || t.End.ID != "" {
			continue
		}
		if slices.ContainsFunc(r.tasks[:i], func(o rollout.Task) bool { return r.goesOn(&o) && !r.lost(&o) }) {
			continue
		}
		t.Desired, t.Made = state.DesiredRun, r.now.Log
		r.changed[t.ID] = true
		r.step(Step{Action: ActStart, Cause: CauseHeal, Service: r.name, Task: t.ID, Node: t.Node, Revision: t.Revision, Reason: t.Why})
	}
}

// collect removes the oldest runs that are over, beyond those that are kept.
func (r *runs) collect() {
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
			r.item = append(r.item, forget(r.v, t.ID, t.Version)...)
			continue
		}
		t.Desired, t.StopWhy = state.DesiredStop, state.Reason{ID: ReasonHistory, Message: fmt.Sprintf("the service keeps %s", state.Count(r.target.Schedule.History, "earlier run"))}
		r.changed[t.ID] = true
	}
}

// settleJob ends a rollout that went back: there is nothing to run.
func (s *stackRun) settleJob(svc *state.Service) {
	if from, ok := s.spec(svc.Bad); svc.Step == state.StepRollback && ok && from.Job() {
		svc.Step, svc.Instead = state.StepDone, svc.Bad
	}
	if svc.Asked != nil {
		s.run.Request = svc.Asked.Request
	}
}

// didBefore says whether a person has the stack go back to a job that did its work then. It is not run again, as where a stack goes back by itself: it may not know what the later one made of the
// data, and what depends on it would be kept from going back. What goes on of the later one is ended: see endJobs.
func (s *stackRun) didBefore(name string, svc state.Service, want string) bool {
	was, _ := s.spec(svc.Target)
	next, ok := s.spec(want)
	if s.entry.Value.Pinned == nil || !ok || !next.Job() || next.Schedule != nil || was == nil || !was.Job() || was.Schedule != nil {
		return false
	}
	for _, t := range s.v.TasksOf(s.key) {
		if t.Value.Spec == want {
			did, failed := s.lastRun(s.key, want)
			return did && !failed
		}
	}
	// Its runs are not kept any more. A release that was Deployed had its jobs done, but for the one that runs after a failure.
	return !s.afterwards(name) && slices.ContainsFunc(s.entry.Value.History, func(o state.Outcome) bool {
		return o.Kind == state.Deployed && o.Release == s.entry.Value.Applied.Release
	})
}

// lastRun says of the last run that a job had with a spec whether all of its tasks that are still known completed, and whether one failed, or is to end as if it had.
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
		failed = failed || r.Value.Phase == state.PhaseFailed || t.Value.End.ID != "" && r.Value.Phase != state.PhaseComplete
	}
	return completed, failed
}

// unwanted says why a task is to end that is of the job that its service went back from: a person said so, or it did not begin. Where the service went back by itself, what began runs on.
func (s *stackRun) unwanted(svc *state.Service, t state.Task) state.Reason {
	switch pinned := s.entry.Value.Pinned; {
	case svc.Instead == "" || t.Spec != svc.Instead || t.End.ID != "":
	case svc.Reason.ID == rollout.ReasonAborted, svc.Bad != "" && t.Desired == state.DesiredReady:
		return svc.Reason
	case pinned != nil && svc.Bad == "" && (t.Desired == state.DesiredReady || !WentBack(s.entry.Value)):
		return *pinned
	}
	return state.Reason{}
}

// endJobs notes which tasks of a job are over, and ends those that take too long, or that a person aborted. What this plan changes already is looked at with the next.
func (s *stackRun) endJobs(name string, svc *state.Service, target *manifest.Service, slots []rollout.Slot, planned state.Item) state.Item {
	var item state.Item
	for _, slot := range slots {
		for _, t := range slot.Tasks {
			if t.Desired == state.DesiredStop || slices.ContainsFunc(planned, func(c state.Change) bool { return c.Key == t.ID }) {
				continue
			}
			isOver, next := over(t.Report), t.Task
			switch why := cmp.Or(s.unwanted(svc, t.Task), s.overdue(t.Task, target)); {
			case isOver && t.Ended.IsZero():
				next.Ended = s.now.Log
			case !isOver && !t.Ended.IsZero(): // with another restart policy it begins again
				next.Ended = time.Time{}
			case isOver:
				continue
			case why.ID != "":
				next.End = why
			default:
				continue
			}
			if s.full(planned) || s.full(item) {
				return item
			}
			if next.End != t.End {
				s.step(Step{Action: ActStop, Cause: CauseRevision, Service: name, Task: t.ID, Node: t.Node, Revision: t.Revision, Reason: next.End})
			}
			item = append(item, state.Put(t.ID, t.Version, next))
		}
	}
	return item
}

// latest are the generations of the newest tasks of a job without a schedule, by slot.
type latest map[int]int

// runsOf finds the last run of a service; nil where it is no job, or runs by a schedule.
func runsOf(v *state.View, key string, target *manifest.Service) latest {
	if !target.Job() || target.Schedule != nil {
		return nil
	}
	newest := latest{}
	for _, t := range v.TasksOf(key) {
		if t.Value.Desired != state.DesiredStop {
			newest[t.Value.Slot] = max(newest[t.Value.Slot], t.Value.Gen)
		}
	}
	return newest
}

// earlier says whether a task is of a run before the last one: it is over, and kept with its log. Nothing else is asked of it.
func (l latest) earlier(t state.Task, r state.Report) bool {
	return t.Gen < l[t.Slot] && t.Desired != state.DesiredStop && over(r) && !t.Ended.IsZero()
}

// forgetRuns removes the oldest tasks of a job without a schedule, beyond those that are kept.
func (s *stackRun) forgetRuns() state.Item {
	slices.SortFunc(s.earlier, func(a, b rollout.Task) int { return cmp.Compare(b.Gen, a.Gen) })
	var item state.Item
	runs := map[int]int{} // by slot; the last one is kept, too
	for i, t := range s.earlier {
		if runs[t.Slot]++; runs[t.Slot] < manifest.DefaultHistory && i < mostEarlier {
			continue
		}
		if s.node(t.Node) == nil {
			item = append(item, forget(s.v, t.ID, t.Version)...)
			continue
		}
		t.Desired, t.StopWhy = state.DesiredStop, state.Reason{ID: ReasonHistory, Message: fmt.Sprintf("the service keeps its last %d runs", manifest.DefaultHistory)}
		item = append(item, state.Put(t.ID, t.Version, t.Task))
	}
	return item
}

// working counts the tasks of a job that are not over, with those of a run before that are still being stopped.
func (s *stackRun) working(slots []rollout.Slot) int {
	n := 0
	for _, slot := range slots {
		for _, t := range slot.Tasks {
			if goesOn := t.Current && t.Desired != state.DesiredStop; !over(t.Report) && (goesOn || t.Report.Phase != state.PhaseGone && !s.absent(t.Node)) {
				n++
			}
		}
	}
	return n
}

// started says whether a dependency is a job that only has to be started, and is: its rollout ends when it completes.
func (s *stackRun) started(dep manifest.Dependency, job *state.Service) bool {
	spec, ok := s.spec(job.Target)
	return ok && spec.Job() && dep.Condition != manifest.Completed
}

// uncompleted says why a service waits for a job to complete: tasks of it go on, or failed. While it waits, what runs of it runs on.
func (s *stackRun) uncompleted(job string, svc state.Service) state.Reason {
	if spec, ok := s.spec(svc.Target); !ok || !spec.Job() {
		return state.Reason{}
	}
	switch goesOn, failed := s.runOf(job, svc); {
	case goesOn:
		return state.Reason{ID: ReasonDependency, Message: fmt.Sprintf("waiting for %s to complete", job)}
	case failed != nil:
		return state.Reason{ID: converge.ReasonDependedOn, Message: fmt.Sprintf("dependency %s failed: %s", job, failed.Message)}
	}
	return state.Reason{}
}

// runOf says whether a task of a job goes on, and why one failed; nil = none did.
func (s *stackRun) runOf(job string, svc state.Service) (goesOn bool, failed *state.Reason) {
	spec, ok := s.spec(svc.Target)
	local := ok && everywhere(spec) // what it does on a machine that is gone is nobody else's matter
	for id, t := range s.v.TasksOf(state.ServiceKey(s.name, job)) {
		r, _ := s.v.Reports.Get(id)
		switch {
		case t.Value.Desired == state.DesiredStop || t.Value.Spec != svc.Target || t.Value.Restart < svc.Restart:
		case local && s.absent(t.Value.Node):
		case !over(r.Value):
			return true, nil
		case r.Value.Phase == state.PhaseFailed:
			failed = &r.Value.Reason
		}
	}
	return false, failed
}

// RunJob is the change that has a job run now, because a person says so, and a sentence about it. The tasks that follow from it carry the request. A schedule goes on as it was.
// The error says why it can't run now.
func RunJob(v *state.View, stack, service, request string, why state.Reason, now time.Time) (state.Item, string, error) {
	key := state.ServiceKey(stack, service)
	e, _ := v.Services.Get(key)
	spec, known := v.Specs.Get(e.Value.Target)
	target, next := &spec.Value.Service, e.Value
	switch {
	case !known || next.Removing:
		return nil, "", fmt.Errorf("%s is not deployed", key)
	case !target.Job():
		return nil, "", fmt.Errorf("%s is not a job: run `gitopsctl restart %s` to replace its tasks", key, key)
	case next.Asked != nil && target.Schedule != nil:
		return nil, "", fmt.Errorf("a run of %s is already waiting to start", key)
	}
	next.Asked = &state.Asked{Request: request, Why: why}
	if target.Schedule == nil {
		next.Restart++
		next.Step, next.Started, next.Failed, next.Reason = state.StepUpdating, now, nil, state.Reason{}
	}
	for id, t := range v.TasksOf(state.ServiceKey(stack, service)) {
		r, _ := v.Reports.Get(id)
		goesOn := !over(r.Value) && r.Value.Phase != state.PhaseGone && t.Value.Desired != state.DesiredStop
		if n, _ := v.Nodes.Get(t.Value.Node); goesOn && n.Value.Gone == nil && (target.Schedule == nil || target.Schedule.Concurrency == manifest.ConcurrencyForbid) {
			return nil, "", fmt.Errorf("%s is still running: wait for it to finish before running %s again", id, key)
		}
	}
	return state.Item{state.Put(key, e.Version, next)}, key + " is starting", nil
}
