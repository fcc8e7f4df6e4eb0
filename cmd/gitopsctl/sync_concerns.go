package main

import (
	"context"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// A deployed stack that is down has outageChecks times progressInterval to come back, as after a restart. It has
// startChecks while its task is starting and has not failed, as after a reboot.
const (
	outageChecks = 10
	startChecks  = 90
)

// confirmDeployed checks that the deployed stacks also work. It waits for routes that are not confirmed yet, prints
// the stacks' warnings, and gives each stack that is down its concern as the reason. It returns those concerns.
func (c *cli) confirmDeployed(ctx context.Context, ends []api.Progress, untouched []string) (map[string]api.Concern, error) {
	deployed := map[string]*api.Progress{}
	for i, p := range ends {
		if p.End == api.EndDeployed {
			deployed[p.Stack] = &ends[i]
		}
		if isNote(p.Reason) && !slices.Contains(untouched, p.Stack) {
			c.noteWrapped(p.Stack + ": " + p.Reason.Message)
		}
	}
	if len(deployed) == 0 {
		return nil, nil
	}
	st, err := c.confirmedStatus(ctx, state.Keys(deployed))
	if err != nil {
		return nil, err
	}
	down := map[string]api.Concern{}
	for stack, p := range deployed {
		if now := st.VerdictOf(stack); now.End == api.EndDeployed && now.Revision == p.Revision {
			p.Desired = now.Desired
			p.Updated = now.Updated
			p.Ready = now.Ready // tasks may have started meanwhile
		}
		if failure := st.VerdictOf(stack).Failure; failure != nil {
			down[stack] = *failure
			p.Reason = failure.AsReason()
		}
	}
	c.noteStopped(st.Concerns, func(stack string) bool { return deployed[stack] != nil && !slices.Contains(untouched, stack) })
	concerns := slices.DeleteFunc(concernsFrom(st.Concerns, api.SeverityWarning), func(concern api.Concern) bool {
		failure, isDown := down[concern.Stack]
		return deployed[concern.Stack] == nil || isDown && (concern.CausedBy != "" || concern.AsReason() == failure.AsReason())
	})
	news := slices.DeleteFunc(slices.Clone(concerns), func(concern api.Concern) bool {
		mayBeNew := concern.Severity != api.SeverityWarning || concern.Reason == api.ReasonSiteUnproven
		return !mayBeNew && slices.Contains(untouched, concern.Stack)
	})
	c.noteConcerns(news...)
	if count := len(concerns) - len(news); count > 0 {
		c.note("Unchanged stacks have %s; see `gitopsctl status`.", plural(count, "warning"))
	}
	return down, nil
}

// noteStopped names the stopped services of the changed stacks. They were left out, and so are not known to work.
func (c *cli) noteStopped(concerns []api.Concern, isChanged func(stack string) bool) {
	for _, concern := range concerns {
		if concern.Reason == api.ReasonStopped && isChanged(concern.Stack) {
			c.note("%s", concern.Message)
		}
	}
}

func hasFailure(st api.Status, stacks []string) bool {
	return slices.ContainsFunc(stacks, func(stack string) bool { return st.VerdictOf(stack).Failure != nil })
}

// areFailuresStarting reports whether each failure of the stacks is about a service that starts again after a reboot.
func areFailuresStarting(st api.Status, stacks []string) bool {
	isStarting := map[string]bool{}
	for _, stack := range st.Stacks {
		for _, svc := range stack.Services {
			isStarting[state.ServiceKey(stack.Name, svc.Name)] = slices.ContainsFunc(svc.Tasks, isStartingAfterLoss)
		}
	}
	return !slices.ContainsFunc(stacks, func(stack string) bool {
		failure := st.VerdictOf(stack).Failure
		return failure != nil && !isStarting[failure.Subject]
	})
}

// isStartingAfterLoss reports whether a task is at any step between its node's reboot and its readiness, and has met no
// obstacle.
func isStartingAfterLoss(t status.TaskStatus) bool {
	r := t.Report
	wasLost := r.Reason.ID == catalog.TaskLost || r.Ended.ID == catalog.TaskLost
	awaitsFirstProbe := r.Reason.ID == catalog.TaskUnready && r.Health == state.HealthStarting
	isWaiting := r.Reason.ID == catalog.TaskOrder || r.Reason.Is(catalog.ClassWaiting) || awaitsFirstProbe
	hasObstacle := r.Reason.ID != "" && !isWaiting
	return wasLost && !hasObstacle && !r.Ready() && t.Desired == state.DesiredRun
}

// confirmedStatus is like settledStatus, but also waits until the nodes have applied and probed the routes. They
// are asked second, so that their confirmation includes new certificates.
func (c *cli) confirmedStatus(ctx context.Context, stacks []string) (api.Status, error) {
	st, err := c.settledStatus(ctx, stacks)
	if err != nil || hasFailure(st, stacks) {
		return st, err
	}
	var routes api.RouteConfirmation
	err = c.patient(ctx, func() (err error) {
		routes, err = api.IngressConfirm.Call(ctx, c.daemon(), struct{}{})
		return err
	})
	if err != nil {
		return st, err
	}
	if !routes.HasRoutes {
		return st, nil
	}
	if len(routes.Unconfirmed) > 0 {
		c.noteWrapped("WARNING: these nodes have not confirmed that they serve the routes: " +
			strings.Join(routes.Unconfirmed, ", ") + "; see `gitopsctl status`")
	}
	return c.settledStatus(ctx, stacks)
}

// settledStatus returns the status once no verdict on the stacks is likely to change soon.
func (c *cli) settledStatus(ctx context.Context, stacks []string) (api.Status, error) {
	announced := map[string]bool{}
	for outages := 0; ; {
		var st api.Status
		if err := c.patient(ctx, func() (err error) { st, err = c.statusOf(ctx, ""); return err }); err != nil {
			return st, err
		}
		isPending := false
		for _, stack := range stacks {
			v := st.VerdictOf(stack)
			isConfirming := v.IsConfirming && v.Failure == nil
			isPending = isPending || isConfirming
			if isConfirming && v.Ready < v.Desired && !announced[stack] {
				announced[stack] = true
				c.note("%s: waiting: %d of %s ready", stack, v.Ready, plural(v.Desired, "task"))
			}
		}
		for _, concern := range st.Concerns {
			if concern.Reason != api.ReasonRoutePending || !slices.Contains(stacks, concern.Stack) {
				continue
			}
			if !announced[concern.Subject] {
				announced[concern.Subject] = true
				c.noteWrapped(concern.Stack + ": waiting: " + concern.Message)
			}
		}
		isDown := hasFailure(st, stacks)
		if isDown {
			outages++
		}
		limit := outageChecks
		if areFailuresStarting(st, stacks) {
			limit = startChecks
		}
		if !isPending && (!isDown || outages >= limit) {
			return st, nil
		}
		if !ctxtime.Sleep(ctx, progressInterval) {
			return st, ctx.Err()
		}
	}
}

// endConcerns explains the rollouts that did not end well. Stacks that end for the same reason share a concern.
func endConcerns(ends []api.Progress, down map[string]api.Concern) (out []api.Concern) {
	for _, p := range ends {
		own := p.Explained()
		same := slices.IndexFunc(out, func(c api.Concern) bool { return c.AsReason() == own.AsReason() })
		switch failure, isDown := down[p.Stack]; {
		case isDown:
			out = append(out, failure)
		case own.Title == "" || p.Reason.Message == "":
		case same >= 0 && p.Stack != "":
			out[same].Affects = append(out[same].Affects, p.Stack)
		default:
			out = append(out, own)
		}
	}
	return out
}
