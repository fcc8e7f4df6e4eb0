package main

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cmd/internal/await"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// A deployed stack that is down has outageChecks times progressInterval to come back, as after a restart.
const outageChecks = 10

// confirmDeployed checks that the deployed stacks also work. It waits for routes that are not confirmed yet, prints
// the stacks' warnings, and gives each stack that is down its concern as the reason. It returns those concerns.
func (c *cli) confirmDeployed(ctx context.Context, ends []api.Progress) (down map[string]api.Concern, err error) {
	deployed := map[string]*api.Progress{}
	for i, p := range ends {
		if p.End == api.EndDeployed {
			deployed[p.Stack] = &ends[i]
		}
	}
	if len(deployed) == 0 {
		return nil, nil
	}
	concerns, err := c.confirmedConcerns(ctx, func(concern api.Concern) bool { return deployed[concern.Stack] != nil })
	down = map[string]api.Concern{}
	var others []api.Concern
	warnings := concernsFrom(concerns, api.SeverityWarning)
	isEffect := func(c api.Concern) bool { return c.CausedBy != "" }
	for _, effects := range []bool{false, true} { // a cause explains more
		for _, concern := range warnings {
			_, isKnown := down[concern.Stack]
			isUndone := concern.Reason == reconcile.ReasonJobUndone // a part of the deployment may be missing
			switch {
			case isEffect(concern) != effects:
			case (concern.IsOutage() || isUndone) && !isKnown:
				down[concern.Stack], deployed[concern.Stack].Reason = concern, concern.AsReason()
			case !effects || !isKnown:
				others = append(others, concern)
			}
		}
	}
	c.noteConcerns(others...)
	return down, err
}

// confirmedConcerns is like settledConcerns, but also waits until the nodes have applied and probed the routes. They
// are asked second, so that their confirmation includes new certificates.
func (c *cli) confirmedConcerns(ctx context.Context, selected func(api.Concern) bool) ([]api.Concern, error) {
	concerns, err := c.settledConcerns(ctx, selected)
	if err != nil || slices.ContainsFunc(concerns, api.Concern.IsOutage) {
		return concerns, err
	}
	var routes api.RouteConfirmation
	err = c.patient(ctx, func() (err error) {
		routes, err = api.IngressConfirm.Call(ctx, c.daemon(), struct{}{})
		return err
	})
	if err != nil && api.KindOf(err) != api.NotFound { // older daemons lack the endpoint
		return concerns, err
	}
	if !routes.HasRoutes {
		return concerns, nil
	}
	if len(routes.Unconfirmed) > 0 {
		c.noteWrapped("WARNING: these nodes have not confirmed that they serve the routes: " +
			strings.Join(routes.Unconfirmed, ", ") + "; see `gitopsctl status`")
	}
	return c.settledConcerns(ctx, selected)
}

// settledConcerns returns the selected concerns once none of them is likely to change soon.
func (c *cli) settledConcerns(ctx context.Context, selected func(api.Concern) bool) ([]api.Concern, error) {
	announced := map[string]bool{}
	for outages := 0; ; {
		var st api.Status
		if err := c.patient(ctx, func() (err error) { st, err = c.statusOf(ctx, ""); return err }); err != nil {
			return nil, err
		}
		concerns := slices.DeleteFunc(st.Concerns, func(concern api.Concern) bool { return !selected(concern) })
		isPending := false
		for _, concern := range concerns {
			if concern.Reason != api.ReasonRoutePending {
				continue
			}
			isPending = true
			if !announced[concern.Subject] {
				announced[concern.Subject] = true
				c.noteWrapped(concern.Stack + ": waiting: " + concern.Message)
			}
		}
		isDown := slices.ContainsFunc(concerns, api.Concern.IsOutage)
		if isDown {
			outages++
		}
		if isDown && outages >= outageChecks || !isDown && !isPending {
			return concerns, nil
		}
		if !await.Sleep(ctx, progressInterval) {
			return nil, ctx.Err()
		}
	}
}

// endings word the ends of a rollout that need attention.
var endings = map[api.Ending]struct {
	severity api.Severity
	state    string
}{
	api.EndRolledBack: {api.SeverityError, "was rolled back"},
	api.EndAborted:    {api.SeverityError, "was rolled back on request"},
	api.EndStalled:    {api.SeverityError, "has stalled"},
	api.EndBlocked:    {api.SeverityError, "is blocked"},
	api.EndFailed:     {api.SeverityError, "cannot be deployed"},
	api.EndSuspended:  {api.SeverityWarning, "is suspended"},
	api.EndPinned:     {api.SeverityWarning, "is pinned"},
	api.EndSuperseded: {api.SeverityWarning, "has moved on to a newer commit"},
}

// endConcerns explains the rollouts that did not end well. Stacks that end for the same reason share a concern.
func endConcerns(ends []api.Progress, down map[string]api.Concern) (out []api.Concern) {
	for _, p := range ends {
		ending, isBad := endings[p.End]
		if p.Reason.ID == "rollout.promote" || p.Reason.ID == "rollout.halted" {
			ending.severity, ending.state = api.SeverityWarning, "is waiting for promotion"
		}
		why := state.Reason{ID: p.Reason.ID, Message: p.Reason.Message}
		same := slices.IndexFunc(out, func(c api.Concern) bool { return c.AsReason() == why })
		switch concern, isDown := down[p.Stack]; {
		case isDown:
			out = append(out, concern)
		case !isBad || p.Reason.Message == "":
		case same >= 0 && p.Stack != "":
			out[same].Affects = append(out[same].Affects, p.Stack)
		default:
			concern = api.Concern{
				Subject: p.Stack, Severity: ending.severity, Reason: p.Reason.ID, Message: p.Reason.Message,
				Title: cmp.Or(p.Stack, "commit "+revision(p.Revision)) + " " + ending.state,
			}.Described()
			if p.End == api.EndRolledBack {
				concern.Next = cmp.Or(concern.Next, "push a fix to try again")
			} else if concern.Severity == api.SeverityError && concern.Reason != "" {
				concern.Next = cmp.Or(concern.Next, "see `gitopsctl explain "+concern.Reason+"`")
			}
			out = append(out, concern)
		}
	}
	return out
}
