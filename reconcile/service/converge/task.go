package converge

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// taskPlanner plans the next step of one task.
type taskPlanner struct {
	in  *Input
	out *Output
	a   *Assignment
	mem Memory
	all []Container // every container of the task, any attempt
	//inplace:ok it is collected for one task
	cur []Container // the newest attempt, without finished containers
	// complete means that no container of the newest attempt is missing.
	complete bool
	// apart holds the joined services that are down without affecting the attempt. They are not in cur.
	apart []Container
	// preStarted is [state.Report.PreStarted].
	preStarted bool
}

// findAttempt selects the containers of the newest attempt and returns its number, or 0 if there is
// none.
func (p *taskPlanner) findAttempt() (attempt int) {
	p.cur, attempt = newest(p.all)
	p.preStarted = p.isPreStarted()
	steps := p.dropSteps()
	p.separateJoined()
	p.complete = len(p.cur)+len(p.apart)+steps == len(p.a.Spec.Containers)
	isIncomplete := p.lacksCompletion() && !p.hasCompleted(attempt)
	p.cur = slices.DeleteFunc(p.cur, func(c Container) bool { return p.isFinished(c) || isIncomplete && c.hasSucceeded() })
	return attempt
}

// lacksCompletion reports whether a container that must complete has not. Until it has, only a failure ends the attempt.
func (p *taskPlanner) lacksCompletion() bool {
	return slices.ContainsFunc(p.cur, func(c Container) bool {
		own := p.a.Spec.Container(c.Name)
		return own != nil && own.MustComplete && !c.hasSucceeded()
	})
}

// hasCompleted reports whether the attempt was reported as complete, perhaps under an earlier spec.
func (p *taskPlanner) hasCompleted(attempt int) bool {
	return p.a.Last.Attempt == attempt && p.a.Last.Phase == state.PhaseComplete
}

// isFinished reports whether a container exited without ending its attempt.
func (p *taskPlanner) isFinished(c Container) bool { return c.Phase == Exited && !c.Ends(&p.a.Spec) }

// settlePoll is the retry interval while the local replica is catching up.
const settlePoll = 200 * time.Millisecond

// emit adds an action for the task. Nothing is created or started on a stale replica.
func (p *taskPlanner) emit(v Verb, a Action) {
	if !p.in.Settled && (v == Attach || v == Create || v == Start || v == Renew || v == Replace) { // the task may run elsewhere by now
		p.out.wake(p.in.Now.Add(settlePoll))
		return
	}
	a.Verb, a.Task, a.SkipsPreStart = v, p.a.ID, p.preStarted
	p.out.Actions = append(p.out.Actions, a)
}

func ids(cs []Container) []string {
	var out []string
	for _, c := range cs {
		out = append(out, c.ID)
	}
	return out
}

// newest returns the containers of the newest attempt and its number, or 0 if there is none.
func newest(all []Container) (cur []Container, attempt int) {
	for _, c := range all {
		attempt = max(attempt, c.Attempt)
	}
	for _, c := range all {
		if c.Attempt == attempt {
			cur = append(cur, c)
		}
	}
	return cur, attempt
}

// plan emits the task's next action, if any, and returns its report.
func (p *taskPlanner) plan() state.Report {
	rep := state.Report{
		Ended:    p.lastExit(),
		Attempt:  p.a.Last.Attempt,
		Images:   p.images(),
		Failures: p.a.Last.Failures,
		ExitCode: p.a.Last.ExitCode,
	}
	attempt := p.findAttempt()
	if len(p.cur) > 0 {
		rep.Attempt, rep.Failures = attempt, max(rep.Failures, p.cur[0].Failures)
	}
	if p.mem.Busy { // the observed state is transient
		return p.busyReport()
	}
	if p.a.Desired == state.DesiredStop {
		return p.planRemoval(rep)
	}
	if p.isHistory() {
		return p.planRelease()
	}
	if p.a.End.ID != "" {
		return p.planTermination(rep)
	}
	if t := p.mem.Trouble; t != nil && !p.isUp() {
		if done := p.waitAfterError(&rep, t); done {
			return rep
		}
	}
	switch {
	case len(p.cur) == 0:
		return p.planMissing(rep)
	case p.mem.Interrupted == attempt && attempt > 0:
		return p.planInterruption(rep, attempt)
	case p.hasPhase(Lost):
		rep.Phase = state.PhaseWaiting
		rep.Reason = plan.Reasonf(catalog.TaskLost, "was no longer running when the node started")
		if p.keepTerminalPhase(&rep) {
			return rep
		}
		rep.Ended = rep.Reason
		return p.planCreate(rep, attempt+1, p.cur[0].Streak, p.cur[0].Failures)
	case p.hasExited():
		return p.planRestart(rep)
	case p.hasPhase(Created) && p.hasRunEnded(attempt): // an earlier agent failed to start it
		return p.a.Last
	case p.hasPhase(Created) || !p.complete:
		return p.planStart(rep)
	}
	return p.planRunning(rep)
}

// lastExit returns the reason why the previous attempt ended.
func (p *taskPlanner) lastExit() state.Reason {
	if p.mem.Ended.ID != "" {
		return p.mem.Ended
	}
	return p.a.Last.Ended
}

// busyReport is the report of a task while one of its actions is in progress.
func (p *taskPlanner) busyReport() state.Report {
	rep := p.a.Last
	switch {
	case p.a.Desired == state.DesiredStop:
		rep.Phase = state.PhaseStopping
	case rep.Phase == state.PhasePending:
		rep.Phase = state.PhasePulling
	}
	return rep
}

func (p *taskPlanner) images() map[string]string {
	if len(p.mem.Images) > 0 {
		return p.mem.Images
	}
	if len(p.a.Last.Images) > 0 {
		return p.a.Last.Images
	}
	return p.a.Images
}

func (p *taskPlanner) hasPhase(phase ContainerPhase) bool {
	return slices.ContainsFunc(p.cur, func(c Container) bool { return c.Phase == phase })
}

// isUp reports whether all containers of the attempt are running or paused.
func (p *taskPlanner) isUp() bool {
	isDown := func(c Container) bool { return !c.isLive() }
	return len(p.cur) > 0 && p.complete && !slices.ContainsFunc(p.cur, isDown)
}

// hasExited reports whether a container has exited and ended the attempt.
func (p *taskPlanner) hasExited() bool { return p.hasPhase(Exited) }

// isAnyRunning reports whether any container of the attempt is running or paused.
func (p *taskPlanner) isAnyRunning() bool { return p.hasPhase(Running) || p.hasPhase(Paused) }

// planRemoval handles a task whose desired state is stop.
func (p *taskPlanner) planRemoval(rep state.Report) state.Report {
	if len(p.all) == 0 && !p.mem.Network {
		rep.Phase = state.PhaseGone
		return rep
	}
	rep.Phase = state.PhaseStopping
	if t := p.mem.Trouble; t != nil {
		rep.Reason = t.Reason
		tried := p.a.Last.Phase == state.PhaseStopping // errors from before the stop request do not delay it
		if tried && p.isBackingOff() {
			return rep
		}
	}
	p.emit(Remove, Action{Containers: ids(p.all), Attempt: rep.Attempt})
	return rep
}

// planTermination stops a job run that must end early. The task is kept and is not restarted.
func (p *taskPlanner) planTermination(rep state.Report) state.Report {
	if p.keepTerminalPhase(&rep) {
		return rep
	}
	succeeded := p.hasExited() && p.firstExited().ExitCode == 0 && !p.wasKilled(p.cur[0].Attempt)
	if succeeded && p.a.Last.Reason.ID != p.a.End.ID { // it finished before it was stopped
		return p.planRestart(rep)
	}
	rep.Reason = p.a.End
	if p.isAnyRunning() {
		rep.Phase, rep.Health = state.PhaseRunning, p.mem.Health
		if !p.isBackingOff() {
			p.emit(Kill, Action{Attempt: p.cur[0].Attempt, Containers: ids(p.cur)})
		}
		return rep
	}
	rep.Phase = state.PhaseFailed
	return rep
}

// waitAfterError records the last action's error in rep and reports whether the retry must wait.
func (p *taskPlanner) waitAfterError(rep *state.Report, t *Trouble) bool {
	rep.Reason, rep.Phase = t.Reason, state.PhaseWaiting
	if len(p.cur) == 0 && len(p.images()) == 0 {
		rep.Phase = state.PhasePulling
	}
	if t.Fault {
		rep.Failures = max(rep.Failures, p.a.Last.Failures, 1)
	}
	if t.Permanent {
		rep.Phase = state.PhaseFailed
		return true
	}
	rep.Retry = true
	return p.isBackingOff()
}

// hasRunEnded reports whether the task is a run of a job that finished in this attempt. It does not rely on
// [state.Task.Ended], which the replica may lack when the agent starts.
func (p *taskPlanner) hasRunEnded(attempt int) bool {
	return p.a.Spec.Job() && p.isFinalReport(attempt)
}

// isFinalReport reports whether the last report has the task complete or failed in this attempt.
func (p *taskPlanner) isFinalReport(attempt int) bool {
	last := &p.a.Last
	return last.Attempt == attempt && last.HasFinished()
}

// keepTerminalPhase copies a complete or failed phase to rep and reports whether there was one.
func (p *taskPlanner) keepTerminalPhase(rep *state.Report) bool {
	if last := p.a.Last.Phase; last == state.PhaseComplete || last == state.PhaseFailed {
		rep.Phase, rep.Reason, rep.Health = last, p.a.Last.Reason, p.a.Last.Health
		return true
	}
	return false
}
