package converge

import (
	"cmp"
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file replaces the containers of [state.Task.Renewals], and reports on them.

// startedContainer returns the container of the newest attempt with that name, if it has ever run.
func (p *taskPlanner) startedContainer(name string) *Container {
	all, _ := newest(p.all)
	if c := findContainer(all, name); c != nil && c.Phase != Created {
		return c
	}
	return nil
}

// startedGen returns the generation of the last container of that name that has started.
func (p *taskPlanner) startedGen(name string) int {
	if c := p.startedContainer(name); c != nil {
		return c.Gen
	}
	return p.a.Last.Renewed[name].Gen
}

func (p *taskPlanner) awaitsRenewal(name string) bool {
	renewal, isRenewed := p.a.Renewals[name]
	return isRenewed && renewal.Gen != p.startedGen(name)
}

// planRenewals prepares the pending containers while their predecessors run, and then replaces those.
func (p *taskPlanner) planRenewals(rep *state.Report) {
	action := Action{Attempt: rep.Attempt, Streak: p.cur[0].Streak, Failures: rep.Failures, Renewals: 1}
	for _, name := range state.Keys(p.a.Renewals) {
		if !p.awaitsRenewal(name) || p.a.StopsRenewing {
			continue
		}
		action.Names = append(action.Names, name)
		if c := cmp.Or(p.findApart(name), p.container(name)); c != nil && c.ID != "" {
			action.Containers = append(action.Containers, c.ID)
		}
	}
	hasLease := !p.a.Spec.Exclusive || p.in.Now.Before(p.a.Lease)
	switch {
	case len(action.Names) == 0:
	case p.mem.Prepared != p.a.Task.Spec:
		p.emitJoined(Prepare, action)
	case !p.mem.NeedsTask && hasLease:
		p.emitJoined(Replace, action)
	}
}

// reportRenewals sets [state.Report.Renewed], and the digests of those containers. They stay while an action is in progress.
func (p *taskPlanner) reportRenewals(rep *state.Report) {
	if len(p.a.Renewals) == 0 || p.mem.Busy {
		return
	}
	digests := map[string]string{}
	maps.Copy(digests, p.a.Last.Images)
	maps.Copy(digests, rep.Images)
	rep.Images, rep.Renewed = digests, map[string]state.Renewed{}
	for _, name := range state.Keys(p.a.Renewals) {
		c := p.startedContainer(name)
		own := state.Renewed{Gen: p.startedGen(name), For: p.a.Renewals[name].Gen, IsStopped: p.a.StopsRenewing && (c == nil || !c.isLive())}
		switch t := p.mem.Trouble; {
		case p.awaitsRenewal(name) && t != nil:
			if own.Reason = t.Reason; t.Fault || t.Permanent {
				own.Failures = 1
			}
		case p.awaitsRenewal(name):
			own.NeedsTask = p.mem.NeedsTask && p.mem.Prepared == p.a.Task.Spec
		case c != nil && slices.Contains(p.a.Renewing, name):
			p.describeRenewed(&own, c)
		}
		if c != nil {
			digests[name] = c.Digest
		}
		rep.Renewed[name] = own
	}
}

// describeRenewed adds the state of the wanted container. A failing health check fails no update of a joined service.
func (p *taskPlanner) describeRenewed(own *state.Renewed, c *Container) {
	if last := p.a.Last.Renewed[c.Name]; last.Gen == own.Gen && last.Health != state.HealthUnknown {
		own.Failures, own.Reason = last.Failures, last.Reason
	}
	own.Health = state.HealthStarting
	isStopped := p.a.Joined[c.Name].Stopped
	switch failure := p.mem.Renewed[c.Name].Why; {
	case isStopped && !p.a.StopsRenewing:
		own.Health = state.HealthHealthy
	case isStopped:
	case c.Phase == Exited && c.hasSucceeded() && p.isFinishedJoined(c):
		own.Health = state.HealthHealthy
	case c.Phase == Exited:
		own.Failures, own.Reason = max(own.Failures, 1), plan.Reasonf(catalog.TaskExited, "exited with code %d", c.ExitCode)
		if c.OOM {
			own.Reason = plan.Reasonf(catalog.TaskOOM, "ran out of memory")
		}
		own.Reason.Cause.Summary = own.Reason.Message
	case c.Renewals > 1 && own.Failures == 0: // it was restarted before the log had its exit
		own.Failures, own.Reason = 1, plan.Reasonf(catalog.TaskExited, "%s", cmp.Or(failure, "exited"))
	case c.isLive() && (p.mem.Beside[c.Name] != state.HealthStarting || p.failsCheck(c.Name)):
		own.Health = state.HealthHealthy
	}
}

// isFinishedJoined reports whether a joined service may end with exit code 0.
func (p *taskPlanner) isFinishedJoined(c *Container) bool {
	return cmp.Or(p.a.Spec.Container(c.Name).Restart, &p.a.Spec.Restart).Condition != manifest.RestartAny
}
