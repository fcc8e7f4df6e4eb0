package admission

import (
	"context"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file evaluates what an operation starts.

// LookupError says that a verdict needs registries, which the decision loop must not wait for.
type LookupError struct {
	stack   string
	queries []imageQuery
}

func (e *LookupError) Error() string { return "the images of " + e.stack + " are not looked up yet" }

type lookupsKey struct{}

// LookUp returns a context with which the operation can be repeated. It must not run in the decision loop.
func (rv *Reviewer) LookUp(ctx context.Context, missing *LookupError) context.Context {
	return context.WithValue(ctx, lookupsKey{}, rv.lookUpForStack(ctx, missing.stack, missing.queries))
}

// CheckOperation evaluates what an operation does to a stack, in the state v that it produces. deploys is set if
// the applied release begins to roll out. The caller commits the pins with the operation. A denial is an error of kind
// Denied.
func (rv *Reviewer) CheckOperation(
	ctx context.Context, v *state.View, stack string, items []policy.Item, deploys bool,
) (pins state.Item, _ error) {
	e, exists := v.Stacks.Get(stack)
	if !exists || len(items) == 0 && !deploys {
		return nil, nil
	}
	engine, err := rv.activePolicy()
	if err != nil {
		return nil, api.Deniedf(catalog.PolicyMissing, "%v", err)
	}
	spec := AppliedSpec(v, e.Value)
	if !deploys {
		spec = startedSpec(v, &e.Value, items)
	}
	lookups, isRepeated := ctx.Value(lookupsKey{}).(map[string]imageInfo)
	images := rv.findImages(ctx, v, engine, &spec, lookups)
	if len(images.unresolved) > 0 && !isRepeated {
		return nil, &LookupError{stack, images.unresolved}
	}
	input := policy.Input{Gate: policy.PlanGate, Stack: spec, Items: items, Sets: enforcedSets(e.Value.Source)}
	r, err := rv.evaluateWith(ctx, engine, input, images)
	if err != nil {
		return nil, err
	}
	checker := rv.teamChecker(rv.View(), e.Value.Source, nil)
	limits := checker.CheckNames(&spec)
	if deploys {
		limits = append(limits, checker.CheckQuota([]*manifest.Stack{&spec}, nil)[stack]...)
	}
	if deploys || slices.ContainsFunc(items, func(i policy.Item) bool { return i.Action == policy.ActionReplace }) {
		input.Gate = policy.RevisionGate // a rollout needs the whole stack to be allowed
		input.Items = nil
		whole, err := rv.evaluateWith(ctx, engine, input, images)
		if err != nil {
			return nil, err
		}
		return images.pins, denialOf(r.Findings, whole.Findings, limits)
	}
	isOfOther := func(p manifest.Problem) bool {
		return !slices.ContainsFunc(items, func(i policy.Item) bool {
			return i.Action != policy.ActionRemove && (p.Service == "" || p.Service == i.Service)
		})
	}
	return images.pins, denialOf(r.Findings, slices.DeleteFunc(limits, isOfOther))
}

// startedSpec is [RunningSpec], in which the services that start have their targets. Those may await an update, or
// have left Git.
func startedSpec(v *state.View, s *state.Stack, items []policy.Item) manifest.Stack {
	spec := RunningSpec(v, s)
	for _, item := range items {
		svc, _ := v.Services.Get(state.ServiceKey(s.Name, item.Service))
		if target := v.FindSpec(svc.Value.Target); target != nil {
			setService(&spec, target)
		}
	}
	return spec
}

// setService replaces or adds a service.
func setService(spec *manifest.Stack, service *manifest.Service) {
	if declared := spec.Service(service.Name); declared != nil {
		*declared = *service
	} else {
		spec.Services = append(spec.Services, *service)
	}
}
