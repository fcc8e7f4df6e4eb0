package converge

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps a job from spending its only attempt while its node's databases come back from a reboot.

// rebootWait is how long a job waits for a running task to listen. It may have no port.
const rebootWait = 30 * time.Second

// awaitedAfterReboot returns why a job that is not retried must not start yet, or the zero reason.
func (p *taskPlanner) awaitedAfterReboot() state.Reason {
	job := &p.a.Spec
	if !job.Job() || job.Restart.Condition != manifest.RestartNever {
		return state.Reason{}
	}
	for i := range p.in.Assigned {
		if other := &p.in.Assigned[i]; hasDataFor(&other.Spec, job) && p.isComingBack(other) {
			return plan.Reasonf(ReasonOrder, "waits for %s, which is starting after a reboot", other.ID)
		}
	}
	return state.Reason{}
}

// hasDataFor reports whether a service has a writable mount, and is on a network of a job.
func hasDataFor(server, job *manifest.Service) bool {
	isShared := func(at manifest.Attachment) bool {
		return slices.ContainsFunc(job.Networks, func(own manifest.Attachment) bool { return own.Network == at.Network })
	}
	isWritable := func(m manifest.Mount) bool { return !m.ReadOnly }
	return !server.Job() && slices.ContainsFunc(server.Networks, isShared) && slices.ContainsFunc(server.Main().Mounts, isWritable)
}

// isComingBack reports whether a task was lost in a reboot, has met no obstacle since, and does not listen yet.
func (p *taskPlanner) isComingBack(a *Assignment) bool {
	mem := p.in.Memory[a.ID]
	if a.Desired != state.DesiredRun || a.Gate.ID != "" || mem.Trouble != nil || a.Last.HasFinished() {
		return false
	}
	isOfOther := func(c Container) bool { return c.Task != a.ID }
	current, attempt := newest(slices.DeleteFunc(slices.Clone(p.in.Containers), isOfOther))
	main := findContainer(current, a.Spec.Main().Name)
	wasLost := a.Last.Ended.ID == ReasonLost || mem.Ended.ID == ReasonLost
	switch {
	case main != nil && main.Phase == Lost:
		return true
	case !wasLost:
		return false
	case main == nil:
		return mem.Busy
	case main.Phase == Created:
		isHeld := slices.Contains([]string{ReasonInit, ReasonOrder, ReasonLease}, a.Last.Reason.ID)
		return !isHeld
	}
	listens := a.Last.Attempt == attempt && a.Last.Sockets != nil && len(a.Last.Sockets.Open) > 0
	until := main.Started.Add(min(rebootWait, p.a.Spec.Update.Deadline.Std()/2))
	if main.Phase != Running || listens || p.isInFuture(main.Started) || !p.in.Now.Before(until) {
		return false
	}
	p.out.wake(plan.Earlier(until, p.in.Now.Add(time.Second))) // its sockets are those of its previous report
	return true
}
