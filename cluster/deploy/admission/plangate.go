package admission

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// reviewPlan evaluates the plan gate for each stack that a revision changes, and returns the
// combined reviews.
func (rv *Reviewer) reviewPlan(
	ctx context.Context, v *state.View, in accept.Intake, images map[string]map[string]imageInfo,
) (map[string]accept.Review, error) {
	engine := rv.engine.Load()
	if _, ok := v.Sources.Get(in.Source); !ok || engine == nil || !engine.JudgesPlans() {
		return in.Reviews, nil
	}
	plan, err := decide.Preview(v, in, rv.Now())
	if err != nil {
		return nil, fmt.Errorf("evaluate policy for the plan of %s: %w", in.Bundle.Revision, err)
	}
	reviews := maps.Clone(in.Reviews)
	add := func(name string, found []manifest.Problem) {
		r := reviews[name]
		r.Findings = slices.Clone(r.Findings)
		for _, f := range found {
			same := func(cached manifest.Problem) bool { // ignoring the position
				return cached.Rule == f.Rule && cached.Service == f.Service && cached.Message == f.Message
			}
			if !slices.ContainsFunc(r.Findings, same) {
				r.Findings = append(r.Findings, f)
			}
		}
		reviews[name] = r
	}
	for _, name := range plan.Stacks() {
		items := PolicyItems(plan.Steps, name)
		if len(items) == 0 {
			continue
		}
		e, _ := v.Stacks.Get(name)
		spec := AppliedSpec(v, e.Value)
		if at := slices.IndexFunc(in.Bundle.Stacks, func(s manifest.Stack) bool { return s.Name == name }); at >= 0 {
			spec = in.Bundle.Stacks[at]
		}
		input := policy.Input{Gate: policy.PlanGate, Stack: spec, Source: in.Source, Items: items}
		r, err := rv.evaluate(ctx, engine, input, images[name])
		if err != nil {
			return nil, err
		}
		both := reviews[name]
		both.Deny, both.Policy = both.Deny || r.Deny, r.Policy
		if both.Until.IsZero() || (!r.Until.IsZero() && r.Until.Before(both.Until)) {
			both.Until = r.Until
		}
		reviews[name] = both
		add(name, r.Findings)
	}
	for i := range in.Bundle.Stacks {
		add(in.Bundle.Stacks[i].Name, retainedWarnings(v, engine, &in.Bundle.Stacks[i]))
	}
	return reviews, nil
}

// retainedWarnings returns the custom-rule warnings from when a stack's release was accepted. Plan
// warnings cannot be recomputed once the plan has run, so they are kept until the release or policy
// changes.
func retainedWarnings(v *state.View, engine *policy.Engine, spec *manifest.Stack) []manifest.Problem {
	e, ok := v.Stacks.Get(spec.Name)
	w := e.Value.Wanted
	if !ok || w.Decision != state.DecisionAccepted || w.Verdict.Policy != engine.Hash() {
		return nil
	}
	if len(w.Problems) == 0 {
		return nil
	}
	stored, kept := v.Rendered(w.Release)
	if !kept || manifest.Hash(&stored) != manifest.Hash(spec) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(w.Problems), func(p manifest.Problem) bool {
		return p.Severity != manifest.Warn || !strings.HasPrefix(p.Rule, policy.Custom+"/")
	})
}

// policyActions maps the reviewed plan actions to their names in policy input.
var policyActions = map[plan.Action]string{
	plan.ActCreate:  policy.ActionStart,
	plan.ActReplace: policy.ActionReplace,
	plan.ActUpdate:  policy.ActionUpdate,
	plan.ActRemove:  policy.ActionRemove,
}

// PolicyItems returns the steps that change a stack's services or remove the stack.
func PolicyItems(steps []plan.Step, stack string) []policy.Item {
	var items []policy.Item
	for _, s := range steps {
		action, ok := policyActions[s.Action]
		affectsTasks := s.Service != "" || s.Action == plan.ActRemove
		if ok && s.Stack == stack && affectsTasks {
			items = append(items, policy.Item{
				Action:  action,
				Stack:   stack,
				Service: s.Service,
				Cause:   policy.Cause(s.Cause),
			})
		}
	}
	return items
}

// latestOf returns the revision that this node has admitted last for a source, or nil.
func (rv *Reviewer) latestOf(source string) *revision {
	stored, _ := rv.latest.Load(source)
	in, _ := stored.(*revision)
	return in
}

// LatestSpec returns a stack as the revision that this node has admitted last renders it, or an empty one.
func (rv *Reviewer) LatestSpec(s *state.Stack) manifest.Stack {
	if in := rv.latestOf(s.Source); in != nil {
		for _, spec := range in.loaded.Bundle.Stacks {
			if spec.Name == s.Name {
				return spec
			}
		}
	}
	return manifest.Stack{}
}

// knownImages returns what the registries have answered about the images of a stack.
func (rv *Reviewer) knownImages(stack string) map[string]imageInfo {
	e, _ := rv.View().Stacks.Get(stack)
	if in := rv.latestOf(e.Value.Source); in != nil {
		return in.images[stack]
	}
	return nil
}

// AppliedSpec returns the applied release of a stack, or only its name if it has none.
func AppliedSpec(v *state.View, s state.Stack) manifest.Stack {
	if s.Applied != nil {
		if spec, ok := v.Rendered(s.Applied.Release); ok {
			return spec
		}
	}
	return manifest.Stack{Name: s.Name}
}
