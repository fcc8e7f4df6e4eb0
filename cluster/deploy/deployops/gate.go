package deployops

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/accept/forecast"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file is the gate of policy for operations. What is deployed keeps running: it is healed, follows its schedules
// and returns after a volume operation. Whatever else an operation starts is found in the state that it would produce.

// PassGate returns an error of kind Denied if policy does not allow what the changes of an operation would start.
// Otherwise it returns the pins of the digests that policy has evaluated.
func (c *Commands) PassGate(ctx context.Context, op api.Operation, items []state.Item) (pins state.Item, err error) {
	endsPreview := op.Kind == api.OpSourceRemove && api.IsPreviewSource(op.Source)
	if len(items) == 0 || endsPreview || op.Kind.Has(api.KeepsDeployed) {
		return nil, nil
	}
	before := c.View()
	after, err := control.ViewWith(before, items...)
	if err != nil {
		return nil, err
	}
	stacks := map[string]bool{op.Stack: true}
	for _, change := range slices.Concat(items...) {
		stack, _, _ := strings.Cut(change.Key, "/")
		stacks[stack] = true
	}
	for _, stack := range state.Keys(stacks) {
		steps, deploys := forecast.Starts(before, after, stack)
		more, err := c.Reviewer.CheckOperation(ctx, after, stack, admission.PolicyItems(steps, stack), deploys)
		if err != nil {
			return nil, err
		}
		pins = append(pins, more...)
	}
	return pins, nil
}

// RunGated runs an operation. If policy needs registries, it asks them and runs it again.
func (c *Commands) RunGated(
	ctx context.Context, op api.Operation, run func(context.Context) (api.Result, error),
) (api.Result, error) {
	res, err := run(ctx)
	if missing, isMissing := errors.AsType[*admission.LookupError](err); isMissing {
		res, err = run(c.Reviewer.LookUp(ctx, missing))
	}
	if err == nil && op.Kind == api.Stop.Kind {
		if denial := c.permit(ctx, op.Stack, startsStopped(c.View(), op)); api.KindOf(denial) == api.Denied {
			res.Message += "; warning: `gitopsctl start` would now be " + denial.Error()
		}
	}
	return res, err
}

// laterStarts returns the checks of what an operation starts although its own changes do not show it, such as joined
// services, single containers and rehearsals.
func (c *Commands) laterStarts() []feature.Check {
	return []feature.Check{
		feature.Before(api.RollBackWithData, c.checkDataRollback),
		permitStarts(c, api.Start, func(v *state.View, op api.Operation, _ struct{}) []policy.Item { return startsJoined(v, op) }),
		permitStarts(c, api.CallDocker, startsThroughDocker),
		permitStarts(c, api.RehearseRestore, startsRehearsal),
		c.checkWantedPaths,
	}
}

// permitStarts returns the check that policy allows what an action starts.
func permitStarts[P any](c *Commands, action api.Action[P], starts func(*state.View, api.Operation, P) []policy.Item) feature.Check {
	return feature.Before(action, func(ctx context.Context, op api.Operation, payload P) error {
		return c.permit(ctx, op.Stack, starts(c.View(), op, payload))
	})
}

// permit returns an error of kind Denied if policy does not allow these starts in the current state.
func (c *Commands) permit(ctx context.Context, stack string, items []policy.Item) error {
	_, err := c.Reviewer.CheckOperation(ctx, c.View(), stack, items, false)
	return err
}

// requested returns the items of an operation that does the same to each of some services.
func requested(action, stack string, services ...string) (items []policy.Item) {
	for _, service := range services {
		item := policy.Item{Action: action, Stack: stack, Service: service, Cause: policy.CausePerson}
		if !slices.Contains(items, item) {
			items = append(items, item)
		}
	}
	return items
}

// startsStopped returns the stopped services that an operation selects.
func startsStopped(v *state.View, op api.Operation) []policy.Item {
	var services []string
	e, _ := v.Stacks.Get(op.Stack)
	for _, name := range serviceNames(v, &e.Value) {
		isSelected := op.Service == "" || op.Service == name
		if isSelected && len(deployment.HoldsOn(v, op.Stack, name)) > 0 {
			services = append(services, name)
		}
	}
	return append(requested(policy.ActionStart, op.Stack, services...), startsJoined(v, op)...)
}

// startsJoined returns the hosts of the stopped joined services that an operation selects.
func startsJoined(v *state.View, op api.Operation) []policy.Item {
	var services []string
	for key, request := range converge.JoinedRequests.Below(v, op.Stack+"/") {
		name := key[len(op.Stack)+1:]
		host := converge.FindHost(v, op.Stack, name)
		if isSelected := op.Service == "" || op.Service == name; isSelected && request.Value.Stopped && host != nil {
			services = append(services, host.Name)
		}
	}
	return requested(policy.ActionStart, op.Stack, services...)
}

// startsThroughDocker includes a stop. A program that stops a container for its backup cannot read a warning, and would
// leave it down.
func startsThroughDocker(_ *state.View, op api.Operation, call api.DockerCall) []policy.Item {
	if !slices.Contains([]string{"stop", "start", "restart"}, call.Verb) {
		return nil
	}
	return requested(policy.ActionStart, op.Stack, op.Service)
}

func startsRehearsal(v *state.View, op api.Operation, rehearsal api.Rehearsal) []policy.Item {
	var services []string
	for _, use := range rehearsal.Items {
		if host := converge.FindHost(v, op.Stack, use.Service); host != nil {
			use.Service = host.Name
		}
		services = append(services, use.Service)
	}
	return requested(policy.ActionStart, op.Stack, services...)
}
