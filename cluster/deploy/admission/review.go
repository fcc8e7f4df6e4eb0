package admission

import (
	"cmp"
	"context"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// review hardens each stack, resolves its defaults and evaluates the revision gate. before is the
// source's previous revision, or nil.
func (rv *Reviewer) review(ctx context.Context, loaded *Loaded, before *revision) (*revision, error) {
	in := &revision{loaded: loaded, stacks: make(map[string]*hardenedStack, len(loaded.Bundle.Stacks))}
	for i := range loaded.Bundle.Stacks {
		st := &loaded.Bundle.Stacks[i]
		h := before.stack(st.Name)
		if h == nil || !h.isFrom(st) {
			h = harden(*st, rv.cfg.Harden)
		}
		in.stacks[st.Name], *st = h, h.spec
	}
	return in, rv.reviewHardened(ctx, in, before)
}

// reviewHardened looks up images and evaluates the revision gate.
func (rv *Reviewer) reviewHardened(ctx context.Context, in, before *revision) error {
	engine, err := rv.activePolicy()
	if err != nil {
		return err
	}
	rv.proveImageAccess(ctx, in)
	if err := rv.lookUpImages(ctx, engine, in, before); err != nil {
		return err
	}
	rv.lookUpPlatforms(ctx, in, before)
	return rv.evaluateStacks(ctx, in, before)
}

// evaluateStacks evaluates the revision gate for the stacks that need a new verdict.
func (rv *Reviewer) evaluateStacks(ctx context.Context, in, before *revision) error {
	engine, err := rv.activePolicy()
	if err != nil {
		return err
	}
	notices := in.narrowPorts(engine)
	in.resolveDockerSockets(engine)
	in.reviews, in.policy, in.unresolved = make(map[string]accept.Review, len(in.stacks)), engine.Hash(), false
	specs, err := rv.imageReaders(ctx, engine, in)
	if err != nil {
		return err
	}
	images := map[string]stackImages{}
	in.users = map[string]string{}
	for _, st := range specs { // the last one of a stack is that of the revision
		found := rv.findImages(ctx, rv.View(), engine, st, in.images[st.Name])
		images[st.Name] = found
		in.users[st.Name] = manifest.Hash([]any{found.users, found.failures})
		in.unresolved = in.unresolved || len(found.unresolved) > 0
	}
	for i := range in.loaded.Bundle.Stacks {
		st := &in.loaded.Bundle.Stacks[i]
		if in.canReuseVerdict(before, st.Name) && len(notices[st.Name]) == 0 {
			in.reviews[st.Name] = before.reviews[st.Name]
			continue
		}
		source := in.loaded.Bundle.Source
		input := policy.Input{Gate: policy.RevisionGate, Stack: *st, Source: source, Sets: enforcedSets(source)}
		review, err := rv.evaluateWith(ctx, engine, input, images[st.Name])
		if err != nil {
			return err
		}
		review.Findings = append(review.Findings, notices[st.Name]...)
		in.reviews[st.Name] = review
		in.unresolved = in.unresolved || slices.ContainsFunc(review.Findings, isPolicyError)
	}
	return nil
}

// RulePolicyError marks a review that decided nothing, as when a stalled machine exceeds the time limit.
const RulePolicyError = api.RulePolicyError

func isPolicyError(p manifest.Problem) bool { return p.Rule == RulePolicyError }

// evaluate runs the policy once. A rule that fails counts as a denial; the only error is the
// context's.
func (rv *Reviewer) evaluate(
	ctx context.Context, engine *policy.Engine, in policy.Input, lookups map[string]imageInfo,
) (accept.Review, error) {
	return rv.evaluateWith(ctx, engine, in, rv.findImages(ctx, rv.View(), engine, &in.Stack, lookups))
}

// evaluateWith is evaluate for images that are already found.
func (rv *Reviewer) evaluateWith(
	ctx context.Context, engine *policy.Engine, in policy.Input, images stackImages,
) (accept.Review, error) {
	in.Now, in.Grantee = rv.cfg.Now(), granteeOf(rv.View(), in.Stack.Name)
	in.Source = cmp.Or(team.Of(in.Source), team.ScopeOfStack(rv.View(), in.Stack.Name).Source)
	if isStored := in.Stack.Origins == nil; isStored {
		in.Stack.Metadata = storedMetadata(rv.View(), in.Stack.Name)
	}
	in.Deployed = func() (manifest.Stack, bool) {
		v := rv.View()
		e, _ := v.Stacks.Get(in.Stack.Name)
		if e.Value.Applied == nil {
			return manifest.Stack{}, false
		}
		return v.Rendered(e.Value.Applied.Release)
	}
	in.ImageUsers, in.ImageTroubles = images.users, images.failures
	verdict, err := engine.Review(ctx, in)
	if ctx.Err() != nil {
		return accept.Review{}, ctx.Err()
	}
	r := accept.Review{Deny: !verdict.Allowed(), Policy: verdict.PolicyHash, Until: verdict.Until}
	for _, f := range verdict.Findings {
		r.Findings = append(r.Findings, f.Problem())
	}
	if err != nil {
		r.Findings = append(r.Findings, manifest.Problem{
			Severity: manifest.Error,
			Rule:     RulePolicyError,
			Stack:    in.Stack.Name,
			Message:  err.Error(),
		})
	}
	return r, nil
}

func firstError(r accept.Review) string {
	for _, p := range r.Findings {
		if p.Severity == manifest.Error {
			return p.String()
		}
	}
	return "no reason given"
}
