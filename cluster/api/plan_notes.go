package api

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file adds to a plan what Git changes without causing a step.

func (p *Preview) addBlocked(v *state.View, b *manifest.Bundle) {
	for i := range b.Stacks {
		stack := &b.Stacks[i]
		if !slices.ContainsFunc(p.Steps, func(s plan.Step) bool { return s.Stack == stack.Name && s.Action == plan.ActBlock }) {
			continue
		}
		for j := range stack.Services {
			next := &stack.Services[j]
			step := plan.Step{Action: plan.ActCreate, Source: b.Source, Stack: stack.Name, Service: next.Name}
			if svc, exists := v.Services.Get(state.ServiceKey(stack.Name, next.Name)); exists {
				step.Action = plan.ActUpdate
				step.Fields = maskedChanges(v.ServiceSpec(svc.Value.Target), next)
			}
			if step.Action == plan.ActCreate || len(step.Fields) > 0 {
				p.Blocked = append(p.Blocked, step)
			}
		}
	}
}

// maskedChanges also hides the keyed hashes of secrets, with which a caller could test guesses.
func maskedChanges(old, next *manifest.Service) []manifest.Change {
	_, changes := manifest.Compare(old.AsInGit(), next.AsInGit())
	for i, c := range changes {
		if strings.Contains(c.Old+c.New, "hmac-sha256:") {
			c.Old, c.New = manifest.Masked, manifest.Masked
		}
		changes[i] = maskChange(c)
	}
	return changes
}

func (p *Preview) addOverriding(v *state.View) {
	if len(p.Steps) > 0 {
		return
	}
	for _, e := range state.VariableListings.All(v) {
		for _, variable := range e.Value.Variables {
			if set := e.Value; set.Source == p.Source && !set.Preview && variable.Plain && variable.Value != "" {
				p.Overriding = append(p.Overriding, variable.Name)
			}
		}
	}
	p.Overriding = slices.Compact(slices.Sorted(slices.Values(p.Overriding)))
}
