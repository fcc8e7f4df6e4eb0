package converge

import (
	"fmt"
	"time"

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
	ran := time.Millisecond
	if !c.Started.IsZero() {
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

// reportCrashLoop adds a reason to the report of a ready task that is likely to crash again.
func (p *taskPlanner) reportCrashLoop(rep *state.Report) {
	main := p.container(p.a.Spec.Main().Name)
	crashed := rep.Ended.ID == ReasonOOM || rep.Ended.ID == ReasonUnhealthy || rep.Ended.ID == ReasonExit && rep.ExitCode != 0
	if !crashed || !rep.Ready() || main == nil || p.a.Spec.Job() || p.isInFuture(main.Started) ||
		min(main.Streak, rep.Failures) < CrashLoopFailures {
		return
	}
	hold, message := min(max(crashLoopFactor*p.mem.Lasted, minCrashLoop), StreakEnds), ""
	if last := p.a.Last; last.Attempt == rep.Attempt && last.Reason.ID == ReasonCrashLoop {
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
	rep.Reason = state.Reason{ID: ReasonCrashLoop, Message: message, Next: rep.Ended.Next}
	p.wake(until)
}
