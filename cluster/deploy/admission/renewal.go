package admission

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/compat"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// NextRenewal returns the wall time at which verdicts or image lookups expire, or zero. It must run
// in the decision loop.
func (p *Pipeline) NextRenewal() time.Time {
	e := p.engine.Load()
	if e == nil || p.reviewedAt.IsZero() {
		return time.Time{}
	}
	at := e.Renew(p.reviewedAt)
	multiPlatform := isMultiPlatform(p.View())
	for _, in := range p.revisions {
		if retry := in.lookedUpAt.Add(lookupRetryInterval); in.needsLookup(multiPlatform) &&
			(at.IsZero() || retry.Before(at)) {
			at = retry
		}
	}
	return at
}

// renewVerdicts repeats expired reviews. Registry lookups are slow, so for those it only triggers a
// poll of the source.
func (p *Pipeline) renewVerdicts(ctx context.Context) error {
	now, multiPlatform := p.cfg.Now(), isMultiPlatform(p.View())
	for source, in := range p.revisions {
		if in.needsLookup(multiPlatform) && !now.Before(in.lookedUpAt.Add(lookupRetryInterval)) {
			next := *in
			next.lookedUpAt = now
			p.revisions[source] = &next
			p.cfg.Sources.Trigger(source)
		}
	}
	if at := p.engine.Load().Renew(p.reviewedAt); at.IsZero() || now.Before(at) {
		return nil
	}
	return p.reviewAll(ctx)
}

// reviewAll renews all verdicts using the cached image metadata.
func (p *Pipeline) reviewAll(ctx context.Context) (err error) {
	defer func() { p.reviewFailed = err != nil }()
	p.reviewedAt = p.cfg.Now()
	p.format = p.View().Format
	if err := p.publishGrants(ctx); err != nil { // nodes need them before the tasks that they allow
		return err
	}
	if err := p.reviewStoredStacks(ctx); err != nil {
		return err
	}
	for _, source := range slices.Sorted(maps.Keys(p.revisions)) {
		if e, ok := p.View().Sources.Get(source); !ok || e.Value.Policy {
			continue
		}
		updated := *p.revisions[source]
		if err := p.evaluateStacks(ctx, &updated, nil); err != nil {
			return err
		}
		if updated.policy != p.revisions[source].policy {
			// A new policy may need more image metadata immediately.
			updated.lookedUpAt = time.Time{}
		}
		p.revisions[source] = &updated
		if err := p.Reaccept(ctx, source); err != nil {
			return err
		}
	}
	return p.reviewApplied(ctx, p.View().Stacks.Keys())
}

// reviewStoredStacks reviews the stored releases of sources that were not fetched in this term,
// because Git may be down for long. It only blocks stacks; unblocking and file positions need the
// source.
func (p *Pipeline) reviewStoredStacks(ctx context.Context) error {
	engine, err := p.activePolicy()
	if err != nil {
		return err
	}
	for name, e := range p.View().Stacks.All() {
		w := e.Value.Wanted
		_, fetched := p.revisions[e.Value.Source]
		isActive := !e.Value.Removing && w.Decision == state.DecisionAccepted
		if fetched || !isActive || w.Verdict.Policy == engine.Hash() {
			continue
		}
		spec, ok := p.View().Rendered(w.Release)
		if !ok {
			continue
		}
		r, err := p.evaluate(ctx, engine, policy.Input{Gate: policy.RevisionGate, Stack: spec}, nil)
		if err != nil {
			return err
		}
		if !r.Deny {
			continue
		}
		next := e.Value
		next.Wanted.Decision = state.DecisionBlocked
		next.Wanted.Problems = compat.WithDeferralNotices(slices.Clip(r.Findings), w.Problems)
		next.Wanted.Verdict = state.Verdict{Policy: r.Policy, Deny: true, Until: r.Until}
		next.Wanted.Reasons = []state.Reason{{ID: catalog.PolicyDenied, Message: firstError(r)}}
		plan := plan.Plan{
			Steps: []plan.Step{
				{
					Action:   plan.ActBlock,
					Cause:    plan.CauseRevision,
					Source:   next.Source,
					Stack:    name,
					Revision: w.Revision,
					Reason:   next.Wanted.Reasons[0],
				},
			},
			Items: []state.Item{{state.Put(name, e.Version, next)}},
		}
		if err := p.ProposePlan(ctx, &plan, p.View()); err != nil {
			return err
		}
	}
	return nil
}
