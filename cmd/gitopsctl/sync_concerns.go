package main

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile"
)

// A deployed stack that is down has outageChecks times progressInterval to come back, as after a restart.
const outageChecks = 10

// confirmDeployed checks that the deployed stacks also work. It waits for routes that are not confirmed yet, prints
// the stacks' warnings, and gives each stack that is down its concern as the reason. It returns those stacks.
func (c *cli) confirmDeployed(ctx context.Context, ends []api.Progress) (down map[string]bool, err error) {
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
	down = map[string]bool{}
	for _, concern := range concernsFrom(concerns, api.SeverityWarning) {
		isUndone := concern.Reason == reconcile.ReasonJobUndone // a part of the deployment may be missing
		if (concern.IsOutage() || isUndone) && !down[concern.Stack] {
			down[concern.Stack], deployed[concern.Stack].Reason = true, concern.AsReason()
		} else {
			c.note("WARNING: %s", reason(concern.AsReason()))
		}
	}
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
		c.note("WARNING: these nodes have not confirmed that they serve the routes: %s; see `gitopsctl status`",
			cleanLine(strings.Join(routes.Unconfirmed, ", ")))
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
			if isPending = true; !announced[concern.Subject] {
				announced[concern.Subject] = true
				c.note("%s: waiting: %s", concern.Stack, cleanLine(concern.Message))
			}
		}
		isDown := slices.ContainsFunc(concerns, api.Concern.IsOutage)
		if isDown {
			outages++
		}
		if isDown && outages >= outageChecks || !isDown && !isPending {
			return concerns, nil
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(progressInterval):
		}
	}
}
