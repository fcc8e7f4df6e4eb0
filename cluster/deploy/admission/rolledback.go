package admission

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"reflect"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps the verdicts of what the stacks run, which may differ from what Git wants. Policy does not prevent an
// automatic rollback, because that version would still run without the failed change. It is only reported.

// reviewChangedStacks reviews the stacks that have changed since its last call.
func (p *Pipeline) reviewChangedStacks(ctx context.Context) error {
	if p.engine.Load() == nil {
		return nil
	}
	v := p.View()
	stacks, isComplete := v.Since(p.appliedIndex, "stacks")
	if !isComplete || p.appliedIndex == 0 {
		stacks = v.Stacks.Keys()
	}
	if err := p.reviewApplied(ctx, stacks); err != nil {
		return err
	}
	p.appliedIndex = v.Index
	return nil
}

// reviewApplied records for each stack whether policy denies its applied release, and what it was rolled back to.
func (p *Pipeline) reviewApplied(ctx context.Context, stacks []string) error {
	engine := p.engine.Load()
	for _, name := range stacks {
		v := p.View()
		e, ok := v.Stacks.Get(name)
		if !ok || e.Value.Applied == nil {
			continue
		}
		next := e.Value
		next.Banned = nil
		if spec, isRolledBack := rolledBackSpec(v, &next); isRolledBack {
			why, err := p.findDenial(ctx, engine, &next, spec)
			if err != nil {
				return err
			}
			if why != nil {
				why.Message = "current policy denies the version that " + name + " was rolled back to: " + why.Message
			}
			next.Banned = why
		}
		pins, err := p.renewAppliedVerdict(ctx, engine, &next)
		if err != nil {
			return err
		}
		if len(pins) == 0 && reflect.DeepEqual(next, e.Value) {
			continue
		}
		cmd := state.Command{Actor: "leader", Items: []state.Item{append(pins, state.Put(name, e.Version, next))}}
		if _, err := p.Propose(ctx, cmd); err != nil && !errors.Is(err, control.ErrConflict) {
			return err
		}
	}
	return nil
}

// renewAppliedVerdict updates the denial and the image users of a stack, and returns the pins that it lacks.
func (p *Pipeline) renewAppliedVerdict(ctx context.Context, engine *policy.Engine, s *state.Stack) (pins state.Item, err error) {
	v := p.View()
	if s.Removing {
		return nil, nil
	}
	spec := AppliedSpec(v, *s)
	images := p.findImages(ctx, v, engine, &spec, p.knownImages(s.Name))
	for _, release := range []string{s.Wanted.Release, cmp.Or(s.Stable, s.Applied).Release} {
		if other, isStored := v.Rendered(release); isStored && release != s.Applied.Release {
			maps.Copy(images.usersByDigest, p.findImages(ctx, v, engine, &other, nil).usersByDigest)
		}
	}
	s.ImageUsers = nil
	if len(images.usersByDigest) > 0 {
		s.ImageUsers = images.usersByDigest
	}
	s.Denial = nil
	verdict := s.Wanted.Verdict
	isCurrent := verdict.Policy == engine.Hash() && (verdict.Until.IsZero() || p.cfg.Now().Before(verdict.Until))
	if s.Applied.Release != s.Wanted.Release || !isCurrent || verdict.Deny {
		s.Denial, err = p.findDenial(ctx, engine, s, spec)
	}
	if s.Denial != nil { // a denied image may be fixed under its tag
		return nil, err
	}
	return images.pins, err
}

// findDenial returns why policy denies a stored version of a stack, or nil. The only error is the context's.
func (rv *Reviewer) findDenial(
	ctx context.Context, engine *policy.Engine, s *state.Stack, spec manifest.Stack,
) (*state.Reason, error) {
	input := policy.Input{Gate: policy.RevisionGate, Stack: spec, Sets: enforcedSets(s.Source)}
	r, err := rv.evaluate(ctx, engine, input, rv.knownImages(s.Name))
	r.Findings = append(r.Findings, rv.teamChecker(rv.View(), s.Source, nil).CheckNames(&spec)...)
	if err != nil || !manifest.HasErrors(r.Findings) {
		return nil, err
	}
	return &state.Reason{ID: catalog.PolicyDenied, Message: firstError(r)}, nil
}

// RunningSpec returns the applied release of a stack, with the previous version of each service that was rolled back.
func RunningSpec(v *state.View, s *state.Stack) manifest.Stack {
	if spec, isRolledBack := rolledBackSpec(v, s); isRolledBack {
		return spec
	}
	return AppliedSpec(v, *s)
}

// rolledBackSpec returns what a stack runs after the automatic rollback of all or some of its services.
func rolledBackSpec(v *state.View, s *state.Stack) (spec manifest.Stack, isRolledBack bool) {
	restored := map[string]*manifest.Service{}
	for _, e := range v.Services.Below(s.Name + "/") {
		if target := v.Specs.Ref(e.Value.Target); target != nil && e.Value.Bad != "" {
			restored[target.Value.Service.Name] = &target.Value.Service
		}
	}
	if s.Removing || len(restored) == 0 && !deployment.WentBack(*s) {
		return manifest.Stack{}, false
	}
	spec = AppliedSpec(v, *s)
	for i := range spec.Services {
		if old := restored[spec.Services[i].Name]; old != nil {
			spec.Services[i] = *old
		}
	}
	return spec, true
}

func rollbackNotices(v *state.View) (notices []api.Notice) {
	for name, e := range v.Stacks.All() {
		if s := &e.Value; s.Banned != nil && !s.Wanted.Verdict.Deny { // a blocked stack shows its own denial
			notices = append(notices, api.Notice{Stack: name, Reason: *s.Banned})
		}
	}
	return notices
}
