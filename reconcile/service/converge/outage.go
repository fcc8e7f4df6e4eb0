package converge

import (
	"cmp"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file dates the periods in which a task does not serve.

// sameOutage is how long a task must have served for its next failure to begin another outage.
const sameOutage = time.Minute

// trackOutage returns [state.Report.Outage] for the next report of a task.
func (p *taskPlanner) trackOutage(rep *state.Report) state.Outage {
	o, now := cmp.Or(p.mem.Outage, p.a.Last.Outage), p.in.Now.Unix()
	lacksJoined := rep.Reason.IsOfJoined() && !p.a.Spec.IsPod() // a pod is not ready then
	serves := rep.Ready() && !lacksJoined
	hasFailed := p.a.Last.Ready() || lacksJoined || rep.Failures > 0 || rep.Retry
	isRelapse := p.a.Last.Reason.ID == catalog.TaskCrashLoop || now-o.EndedUnix < int64(sameOutage.Seconds())
	isRelapse = isRelapse && !o.Routine
	isStarting := rep.Reason.ID == "" || rep.Reason.ID == catalog.TaskStarting
	switch isOpen := o.BeganUnix != 0 && o.EndedUnix == 0; {
	case p.a.Spec.Job(), p.a.Desired == state.DesiredStop:
	case isOpen && serves:
		o.EndedUnix = now
	case isOpen:
		o.Routine = o.Routine && (isStarting || p.hasDoneItsWork(rep))
	case serves, !hasFailed:
	case o.BeganUnix != 0 && isRelapse:
		o.LatestUnix = max(o.EndedUnix, p.beginOutage(rep).BeganUnix)
		o.EndedUnix = 0
	default:
		return p.beginOutage(rep)
	}
	return o
}

func (p *taskPlanner) beginOutage(rep *state.Report) state.Outage {
	o := state.Outage{BeganUnix: p.in.Now.Unix(), Routine: p.hasDoneItsWork(rep)}
	if exited := p.firstExited().Exited; !exited.IsZero() { // the agent may have been off then
		o.BeganUnix = min(o.BeganUnix, exited.Unix())
	}
	if check := &p.mem.Timing; rep.Health == state.HealthUnhealthy {
		o.Margin = (check.Interval + check.Timeout) * manifest.Duration(check.Retries)
	}
	return o
}

// hasDoneItsWork reports whether a task restarts after a useful run without a failure, like a worker with a time limit.
func (p *taskPlanner) hasDoneItsWork(rep *state.Report) bool {
	return rep.Retry && rep.Reason.ID == catalog.TaskExited && rep.ExitCode == 0 && p.firstExited().hadUsefulRun()
}
