package admission

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// review hardens each stack, resolves its defaults and evaluates the revision gate. before is the
// source's previous revision, or nil.
func (rv *Reviewer) review(ctx context.Context, loaded *Loaded, before *revision) (*revision, error) {
	in := &revision{loaded: loaded, applied: map[string][]policy.Applied{}, hashes: map[string]string{}}
	for i := range loaded.Bundle.Stacks {
		st := &loaded.Bundle.Stacks[i]
		*st, in.applied[st.Name] = policy.Harden(*st, rv.cfg.Harden)
		st.Services = slices.Clone(st.Services)
		for k := range st.Services {
			manifest.Resolve(&st.Services[k])
		}
		in.hashes[st.Name] = manifest.Hash(st)
	}
	return in, rv.reviewHardened(ctx, in, before)
}

// reviewHardened looks up images and evaluates the revision gate.
func (rv *Reviewer) reviewHardened(ctx context.Context, in, before *revision) error {
	engine, err := rv.activePolicy()
	if err != nil {
		return err
	}
	rv.lookUpImages(ctx, engine, in, before)
	rv.lookUpPlatforms(ctx, in, before)
	return rv.evaluateStacks(ctx, in, before)
}

// evaluateStacks evaluates the revision gate. An unchanged stack without findings keeps its
// verdict.
func (rv *Reviewer) evaluateStacks(ctx context.Context, in, before *revision) error {
	engine, err := rv.activePolicy()
	if err != nil {
		return err
	}
	in.reviews, in.policy, in.unresolved = map[string]reconcile.Review{}, engine.Hash(), false
	for i := range in.loaded.Bundle.Stacks {
		st := &in.loaded.Bundle.Stacks[i]
		if before != nil && before.policy == in.policy && before.hashes[st.Name] == in.hashes[st.Name] && maps.Equal(before.images[st.Name], in.images[st.Name]) {
			if r, known := before.reviews[st.Name]; known && !r.Deny && len(r.Findings) == 0 && r.Until.IsZero() {
				in.reviews[st.Name] = r
				continue
			}
		}
		images := in.images[st.Name]
		if in.reviews[st.Name], err = rv.evaluate(ctx, engine, policy.Input{Gate: policy.RevisionGate, Stack: *st}, images); err != nil {
			return err
		}
		_, _, unresolved := rv.imageUsers(ctx, engine, st, images)
		in.unresolved = in.unresolved || len(unresolved) > 0
	}
	return nil
}

// evaluate runs the policy once. A rule that fails counts as a denial; the only error is the
// context's.
func (rv *Reviewer) evaluate(ctx context.Context, engine *policy.Engine, in policy.Input, images map[string]imageInfo) (reconcile.Review, error) {
	in.Now = rv.cfg.Now()
	in.Deployed = func() (manifest.Stack, bool) {
		v := rv.View()
		e, _ := v.Stacks.Get(in.Stack.Name)
		if e.Value.Applied == nil {
			return manifest.Stack{}, false
		}
		return reconcile.Rendered(v, e.Value.Applied.Release)
	}
	in.ImageUsers, in.ImageTroubles, _ = rv.imageUsers(ctx, engine, &in.Stack, images)
	verdict, err := engine.Review(ctx, in)
	if ctx.Err() != nil {
		return reconcile.Review{}, ctx.Err()
	}
	r := reconcile.Review{Deny: !verdict.Allowed(), Policy: verdict.PolicyHash, Until: verdict.Until}
	for _, f := range verdict.Findings {
		r.Findings = append(r.Findings, f.Problem())
	}
	if err != nil {
		r.Findings = append(r.Findings, manifest.Problem{Severity: manifest.Error, Rule: "policy/error", Stack: in.Stack.Name, Message: err.Error()})
	}
	return r, nil
}

// DenialOf returns why the active policy denies a previously accepted stack, or nil if it may run.
// The only error is the context's.
func (rv *Reviewer) DenialOf(ctx context.Context, spec manifest.Stack, what string) (*state.Reason, error) {
	engine, err := rv.activePolicy()
	if err != nil {
		return &state.Reason{ID: ReasonNoPolicy, Message: err.Error()}, nil
	}
	r, err := rv.evaluate(ctx, engine, policy.Input{Gate: policy.RevisionGate, Stack: spec}, nil)
	if err != nil || !r.Deny {
		return nil, err
	}
	return &state.Reason{ID: reconcile.ReasonPolicy, Message: fmt.Sprintf("current policy denies %s: %s", what, firstError(r))}, nil
}

func firstError(r reconcile.Review) string {
	for _, p := range r.Findings {
		if p.Severity == manifest.Error {
			return p.String()
		}
	}
	return "no reason given"
}
