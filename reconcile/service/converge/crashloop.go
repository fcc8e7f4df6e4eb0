package converge

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// CrashLoopFailures is the number of consecutive failed attempts that make a crash loop.
const CrashLoopFailures = 2

// A crash loop is over when an attempt has run several times as long as any of the failed ones. A program that
// failed at once while it waited for its database therefore recovers in seconds, and a slow leak does not.
const (
	crashLoopFactor = 3
	minCrashLoop    = 10 * time.Second
)

// NoteExit records how long a container that ended its attempt had run. It may be called repeatedly.
func (m *Memory) NoteExit(c Container) {
	if c.hadUsefulRun() {
		m.lastUseful = c.Attempt
	}
	ran := time.Millisecond
	if !c.Started.IsZero() && m.Health != state.HealthStarting { // a healthy attempt has already got further
		ran = max(ran, c.Exited.Sub(c.Started))
	}
	switch {
	case ran >= StreakEnds:
		m.Lasted = time.Millisecond
	case c.Streak == 0:
		m.Lasted = ran
	default:
		m.Lasted = max(m.Lasted, ran)
	}
}

// Renewal describes the latest restarts of a container that restarts alone.
type Renewal struct {
	Lasted time.Duration // the longest run of the current streak
	Why    string        // how the last run failed, such as "exited with code 1"; empty if it did not

	shortRuns int // the runs in a row that ended before usefulRun
}

// NoteRenewal records a Renew action, after which nothing else shows how the container had ended.
func (m *Memory) NoteRenewal(a Action) {
	renewed := map[string]Renewal{} // a copy, because an earlier input may hold the old map
	maps.Copy(renewed, m.Renewed)
	renewed[a.Name] = a.Renewal
	m.Renewed = renewed
}

// longestRun returns [Renewal.Lasted] for a container that is about to be renewed.
func (p *taskPlanner) longestRun(c *Container, renewals int) time.Duration {
	ran := c.Exited.Sub(c.Started)
	if c.isLive() {
		ran = p.in.Now.Sub(c.Started)
	}
	if c.Started.IsZero() || ran >= StreakEnds {
		return 0
	}
	if renewals > 1 {
		return max(ran, p.mem.Renewed[c.Name].Lasted)
	}
	return ran
}

// crashLoopHold returns how long a container must run to end a crash loop.
func crashLoopHold(lasted time.Duration) time.Duration {
	return min(max(crashLoopFactor*lasted, minCrashLoop), StreakEnds)
}

// describeRenewals returns a problem if a running container that restarts alone is likely to fail again. In a pod, the
// rule is that of [taskPlanner.reportCrashLoop].
func (p *taskPlanner) describeRenewals(rep *state.Report, c *Container) string {
	hold := minCrashLoop
	problem := fmt.Sprintf("%s restarted %d times", c.Name, c.Renewals)
	switch last, isKnown := p.mem.Renewed[c.Name]; {
	case p.a.Spec.IsPod() && last.Why != "" && min(c.Renewals, rep.Failures) >= CrashLoopFailures:
		hold = crashLoopHold(last.Lasted)
		problem += ", last because it " + last.Why
	case p.a.Spec.IsPod() && !isKnown && c.Renewals >= CrashLoopFailures && p.a.Last.Reason.ID == catalog.TaskCrashLoop:
		hold = StreakEnds // the agent has restarted
	case c.Renewals <= CrashLoopFailures:
		return ""
	}
	until := c.Started.Add(hold)
	if p.isInFuture(c.Started) || !p.in.Now.Before(until) {
		return ""
	}
	p.out.wake(until)
	return problem
}

// reportCrashLoop adds a reason to the report of a ready task that is likely to crash again.
func (p *taskPlanner) reportCrashLoop(rep *state.Report) {
	main := p.container(p.a.Spec.Main().Name)
	wasKilled := slices.Contains([]string{catalog.TaskOOM, catalog.TaskUnhealthy, catalog.ProcessKilled}, rep.Ended.ID)
	crashed := wasKilled || rep.Ended.ID == catalog.TaskExited && rep.ExitCode != 0
	if !crashed || !rep.Ready() || main == nil || p.a.Spec.Job() || p.isInFuture(main.Started) ||
		min(main.Streak, rep.Failures) < CrashLoopFailures {
		return
	}
	hold, message := crashLoopHold(p.mem.Lasted), ""
	if last := p.a.Last; last.Attempt == rep.Attempt && last.Reason.ID == catalog.TaskCrashLoop {
		message = last.Reason.Message
		if p.mem.Lasted == 0 && len(p.mem.Ends) == 0 { // the agent has restarted
			hold = StreakEnds
		}
	}
	until := main.Started.Add(hold)
	if !p.in.Now.Before(until) {
		return
	}
	if message == "" {
		period := ""
		if first := len(p.mem.Ends) - main.Streak; first >= 0 {
			period = " in " + max(main.Started.Sub(p.mem.Ends[first]).Round(time.Second), time.Second).String()
		}
		message = fmt.Sprintf("restarted %s%s, last because it %s", state.Count(main.Streak, "time"), period, rep.Ended.Message)
	}
	rep.Reason = state.Reason{ID: catalog.TaskCrashLoop, Message: message, Next: rep.Ended.Next}
	p.out.wake(until)
}
