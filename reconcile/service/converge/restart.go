package converge

import (
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// planRestart handles an attempt that has ended: the task is either finished or restarted after a
// backoff.
func (p *taskPlanner) planRestart(rep state.Report) state.Report {
	c := p.firstExited()
	if slices.ContainsFunc(p.cur, func(c Container) bool { return c.Fenced }) { // not counted as a failure
		rep.Phase, rep.Retry = state.PhaseWaiting, true
		rep.Reason = plan.Reasonf(catalog.TaskLease, "was killed when its exclusive lease expired: "+
			"the leader was unreachable or moved the task")
		rep.Ended = rep.Reason
		return p.planCreate(rep, c.Attempt+1, c.Streak, c.Failures)
	}
	if p.mem.Stale == c.Attempt { // not a failure either
		rep.Phase, rep.Retry, rep.Reason, rep.Ended = state.PhaseWaiting, true, staleReason, staleReason
		return p.planCreate(rep, c.Attempt+1, 0, c.Failures)
	}
	killed := p.wasKilled(c.Attempt)
	failure := c.ExitCode != 0 || c.OOM || killed
	rep.ExitCode, rep.Reason = c.ExitCode, p.exitReason(c, killed)
	rep.Ended = rep.Reason
	if failure {
		rep.Failures = max(rep.Failures, c.Failures+1)
	}
	again := false
	switch p.a.Spec.Restart.Condition {
	case manifest.RestartAny:
		again = !p.a.Spec.Job() || failure
	case manifest.RestartOnFailure:
		again = failure
	}
	if !again || isStep(&p.a.Spec, c.Name) { // a migration that has failed halfway may do damage if it is repeated
		rep.Phase = state.PhaseComplete
		if failure {
			rep.Phase = state.PhaseFailed
		} else {
			rep.Reason, rep.Health = state.Reason{}, state.HealthHealthy
		}
		if p.stopRemaining() && !failure { // dependents may need the sidecars' final work
			rep.Phase = state.PhaseRunning
		}
		return rep
	}
	if used, of := p.countRestarts(), p.a.Spec.Restart.MaxAttempts; of > 0 && used >= of {
		rep.Phase = state.PhaseFailed
		limit := "restarted " + state.Count(of, "time") + ", the limit set by restart_policy.max_attempts"
		if p.a.Spec.Schedule != nil && of == manifest.DefaultBackoffLimit {
			hint := `; restart: "no" runs it once`
			if p.a.Spec.Main().ScratchVolumes { // not Compose, which alone has that key
				hint = ""
			}
			limit = fmt.Sprintf("failed %d times (default: %d retries%s)", of+1, of, hint)
		}
		rep.Reason = state.Reason{ID: catalog.TaskAttempts}.Quote(rep.Reason)
		rep.Reason.Message += "; " + limit
		p.stopRemaining()
		return rep
	}
	streak := c.Streak + 1
	if !c.Started.IsZero() && c.Exited.Sub(c.Started) >= StreakEnds {
		streak = 1
	}
	// A worker that exits at its time limit is no crash loop. With max_attempts, the streak counts its restarts.
	didWork := !failure && c.hadUsefulRun()
	if didWork && p.a.Spec.Restart.MaxAttempts == 0 {
		streak = 1
	}
	if p.mem.Killed == c.Attempt && p.mem.Failed != hashChecks(&p.a.Spec) { // the check has changed since
		streak = 1
	}
	rep.Phase, rep.Retry = state.PhaseWaiting, true
	// If the main container is down, its restart does not wait for the sidecars to stop.
	if main := p.container(p.a.Spec.Main().Name); main != nil && main.isLive() && p.stopRemaining() {
		return rep
	}
	shortRuns := c.Attempt - p.mem.lastUseful
	if c.hadUsefulRun() {
		shortRuns = 0
	}
	wait := p.restartDelay(p.a.ID, p.a.Spec.Restart.Delay, streak-1, shortRuns)
	if wait > 0 && !p.isInFuture(c.Exited) {
		if at := c.Exited.Add(wait); p.in.Now.Before(at) {
			rep.Reason.Message += fmt.Sprintf("; restart %d is delayed by %s", streak, wait.Round(time.Second/10))
			rep.RestartUnix = at.Unix()
			p.out.wake(at)
			return rep
		}
	}
	return p.planCreate(rep, c.Attempt+1, streak, rep.Failures)
}

// restartDelay returns the wait after a number of restarts in a row. A Compose service with the default delay follows
// Docker, which counts only the latest runs that were short.
func (p *taskPlanner) restartDelay(id string, base manifest.Duration, restarts, shortRuns int) time.Duration {
	isCompose := !p.a.Spec.Main().ScratchVolumes // every other format sets that
	if !isCompose || base != manifest.DefaultDelay || p.a.Spec.Job() {
		return backoff(id, restarts, base.Std())
	}
	return min(backoff(id, min(restarts, shortRuns), base.Std()), dockerCap)
}

// hadUsefulRun reports whether a container that has exited ran for usefulRun.
func (c Container) hadUsefulRun() bool {
	return !c.Started.IsZero() && c.Exited.Sub(c.Started) >= usefulRun
}

// isInFuture reports whether an exit time is in the future, which means that the clock was set back.
func (p *taskPlanner) isInFuture(end time.Time) bool { return end.After(p.in.Now.Add(time.Second)) }

// stopRemaining gracefully stops the running containers of an ended attempt and reports whether there
// were any.
func (p *taskPlanner) stopRemaining() bool {
	if p.isAnyRunning() {
		p.emit(Stop, Action{Attempt: p.cur[0].Attempt, Containers: ids(p.cur)})
		return true
	}
	return false
}

// Unwell records that an attempt is being stopped for failing its health check.
func (m *Memory) Unwell(attempt int, spec *manifest.Service) {
	m.Killed, m.Failed = attempt, hashChecks(spec)
}

// hashChecks returns a hash of the health checks and probes of a service.
func hashChecks(spec *manifest.Service) string {
	var all []any
	for i := range spec.Containers {
		all = append(all, spec.Containers[i].Health, spec.Containers[i].Probe)
	}
	return manifest.Hash(all)
}

// wasKilled reports whether an attempt was stopped for being unhealthy. The exit code does not show
// this, because many programs exit with 0 on a stop signal. After an agent restart the last report
// does.
func (p *taskPlanner) wasKilled(attempt int) bool {
	last := &p.a.Last
	reported := last.Attempt == attempt && last.Reason.ID == catalog.TaskUnhealthy && p.a.RestartsUnhealthy()
	return attempt > 0 && (p.mem.Killed == attempt || reported)
}

// firstExited returns the container that exited first, which is the one that ended the attempt.
func (p *taskPlanner) firstExited() Container {
	var first Container
	for _, c := range p.cur {
		if c.Phase == Exited && (first.ID == "" || c.Exited.Before(first.Exited)) {
			first = c
		}
	}
	return first
}

// countRestarts returns the number of restarts that count toward max_attempts. Restarts after a
// reboot, drift or manual removal do not count.
func (p *taskPlanner) countRestarts() int {
	w := p.a.Spec.Restart.Window.Std()
	// A finished run gets no more attempts when its exits leave the window, or a new agent has forgotten them.
	if w == 0 || p.hasRunEnded(p.cur[0].Attempt) {
		return max(p.cur[0].Failures, p.cur[0].Streak)
	}
	used := 0
	for _, end := range p.mem.Ends {
		if p.in.Now.Sub(end) < w && !p.isInFuture(end) {
			used++
		}
	}
	return max(used-1, 0)
}

// exitReason describes the exit of the container that ended an attempt.
func (p *taskPlanner) exitReason(c Container, killed bool) state.Reason {
	which := ""
	switch {
	case isStep(&p.a.Spec, c.Name):
		which = " in its step " + c.Name
	case c.Init:
		which = " in its init container " + c.Name
	case c.Name != p.a.Spec.Main().Name:
		which = " in its container " + c.Name
	}
	switch t := p.mem.Trouble; {
	case t != nil && t.Reason.ID == catalog.TaskHook:
		return plan.Reasonf(catalog.TaskHook, "was killed%s, because its %s", which, t.Reason.Message)
	case c.KilledFor != "":
		return plan.Reasonf(catalog.ProcessKilled, "was killed by a runtime rule for running %s%s", c.KilledFor, which)
	case c.OOM:
		if spec := p.a.Spec.Container(c.Name); spec != nil && spec.Resources.Memory > 0 {
			which += fmt.Sprintf(" (limit %s)", spec.Resources.Memory)
		}
		return plan.Reasonf(catalog.TaskOOM, "ran out of memory%s", which)
	case killed:
		why := plan.Reasonf(catalog.TaskUnhealthy, "was stopped for failing its health check%s", p.mem.checkDetail())
		if _, neverPassed := p.mem.checkError(""); neverPassed {
			return why.Advise(neverPassedAdvice)
		}
		return why
	}
	return plan.Reasonf(catalog.TaskExited, "exited with code %d%s", c.ExitCode, which)
}
