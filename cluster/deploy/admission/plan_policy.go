package admission

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// planPolicy previews a revision of the policy: its changes, the stacks that it would block or release, and its new
// findings.
func (rv *Reviewer) planPolicy(ctx context.Context, b *manifest.Bundle) (api.Preview, error) {
	out := api.Preview{Source: b.Source, Revision: b.Revision, Problems: b.Problems, IsPolicy: true}
	next, proposal, problems := rv.compileBundle(ctx, b)
	if out.Problems = append(out.Problems, problems...); manifest.HasErrors(out.Problems) {
		return out, ctx.Err()
	}
	ctx = runtime.Unreviewed(ctx)
	v := rv.View()
	out.Problems = slices.Concat(out.Problems, failedTests(ctx, next, proposal), limitWarnings(v, rv.engine.Load(), next))
	out.Steps = rv.policySteps(v, b, next)
	for _, source := range stackSources(v) {
		current, err := rv.currentRevision(ctx, v, source)
		if err != nil {
			return out, err
		}
		before, err := rv.reviewWith(ctx, rv.engine.Load(), v, current)
		if err != nil {
			return out, err
		}
		after, err := rv.reviewWith(ctx, next, v, current)
		if err != nil {
			return out, err
		}
		for _, stack := range state.Keys(after) {
			if e := v.Stacks.Ref(stack); e != nil && e.Value.Source == source {
				addPolicyEffect(&out, &e.Value, before[stack], after[stack])
			}
		}
		rv.addSignatureEffects(ctx, v, next.NodeRules(), source, &out)
	}
	out.Summary = api.Summarize(out.Steps)
	return out, nil
}

// policySteps describes the changes to the policy itself, and the approval that they would wait for.
func (rv *Reviewer) policySteps(v *state.View, b *manifest.Bundle, next *policy.Engine) (steps []plan.Step) {
	if source, ok := PolicySource(v); ok && rv.emptiesPolicy(v, source, b, next) {
		in := accept.Intake{Source: source.Name, Relation: accept.RelationForward, Now: rv.Now().Log}
		// The bundle has no revision, because a merge has another commit to approve.
		in.Bundle = &manifest.Bundle{Source: source.Name, EmptiesPolicy: true}
		plan, _ := decide.Preview(v, in, rv.Now()) // it fails only for an unknown source
		steps = plan.Steps
	}
	if changes := cmp.Or(rv.engine.Load(), next).ChangesTo(next); len(changes) > 0 {
		steps = append(steps, plan.Step{
			Action: plan.ActUpdate, Cause: plan.CauseRevision, Source: b.Source, Revision: b.Revision,
			Reason: state.Reason{ID: ReasonNewPolicy, Message: "the policy changes"}, Fields: changes,
		})
	}
	return steps
}

// emptiesPolicy reports whether a revision loosens the policy that its source has in force by leaving at most
// exemptions. A file that says so with `{}` is no accident.
func (rv *Reviewer) emptiesPolicy(v *state.View, source state.Source, b *manifest.Bundle, next *policy.Engine) bool {
	if inForce, _ := policyFiles.Get(v, ""); !next.IsEmpty() || inForce.Value == "" || source.Accepted.Commit == "" {
		return false
	}
	if current := rv.engine.Load(); current != nil && (current.IsEmpty() || len(current.LiftedBy(next, stackSources(v))) == 0) {
		return false
	}
	var proposal policy.Proposal
	return json.Unmarshal(b.Policy, &proposal) != nil || !proposal.HasSettings
}

// compileBundle returns the engine and the files of a bundle's policy, or why it may not come into force.
func (rv *Reviewer) compileBundle(
	ctx context.Context, b *manifest.Bundle,
) (*policy.Engine, *policy.Proposal, []manifest.Problem) {
	if manifest.HasErrors(b.Problems) {
		return nil, nil, nil
	}
	var proposal policy.Proposal
	var engine *policy.Engine
	err := json.Unmarshal(b.Policy, &proposal)
	if err == nil {
		engine, err = rv.compile(ctx, proposal.Source)
	}
	if err != nil {
		return nil, nil, policy.Problems(catalog.PolicyBroken, err)
	}
	return engine, &proposal, nil
}

// currentRevision returns the accepted revision of a source. If this node has not rendered it, the stored releases
// stand in for it.
func (rv *Reviewer) currentRevision(ctx context.Context, v *state.View, source string) (*revision, error) {
	src, _ := v.Sources.Get(source)
	if in := rv.latestOf(source); in != nil && in.loaded.Bundle.Revision == src.Value.Accepted {
		return in, nil
	}
	b := &manifest.Bundle{Source: source, Revision: src.Value.Accepted}
	for name, e := range v.Stacks.All() {
		if e.Value.Source != source {
			continue
		}
		if spec, isStored := v.Rendered(e.Value.Wanted.Release); isStored {
			b.Stacks = append(b.Stacks, spec)
			b.Found = append(b.Found, manifest.FoundStack{Name: name})
		}
	}
	return rv.withPolicy(rv.cfg.Policy).review(ctx, &Loaded{Bundle: b}, nil)
}

// withPolicy returns a reviewer for a policy that is not in force.
func (rv *Reviewer) withPolicy(engine *policy.Engine) *Reviewer {
	trial := &Reviewer{State: rv.State, cfg: rv.cfg}
	trial.engine.Store(engine)
	return trial
}

// reviewWith returns the verdicts of a policy on a revision. Without a policy, there are none.
func (rv *Reviewer) reviewWith(
	ctx context.Context, engine *policy.Engine, v *state.View, current *revision,
) (map[string]accept.Review, error) {
	if engine == nil {
		return map[string]accept.Review{}, nil
	}
	trial := rv.withPolicy(engine)
	in := *current
	if err := trial.reviewHardened(ctx, &in, current); err != nil {
		return nil, err
	}
	b, err := rv.cfg.Secrets.PreviewBundle(ctx, v, in.loaded.Bundle)
	if err != nil {
		return nil, err
	}
	format := v.Readable(rv.cfg.ID)
	input := accept.Intake{
		Source: b.Source, Bundle: accept.CarryOver(v, b), Reviews: in.reviews, Relation: accept.RelationSame,
		Now: rv.Now().Log, Platforms: in.platforms, Format: format,
	}
	if input.Reviews, err = trial.reviewPlan(ctx, v, input, in.images); err != nil {
		return nil, err
	}
	return trial.reviewTeam(v, input, &in), nil
}

func addPolicyEffect(out *api.Preview, stack *state.Stack, before, after accept.Review) {
	step := plan.Step{Cause: plan.CauseRevision, Source: stack.Source, Stack: stack.Name}
	switch {
	case after.Deny && !before.Deny:
		step.Action = plan.ActBlock
		step.Reason = state.Reason{ID: catalog.PolicyDenied, Message: "it keeps running, but can start nothing new"}
		out.Steps = append(out.Steps, step)
	case before.Deny && !after.Deny:
		step.Action = plan.ActAccept
		step.Reason = state.Reason{ID: ReasonNewPolicy, Message: "policy no longer blocks it"}
		out.Steps = append(out.Steps, step)
	}
	for _, finding := range after.Findings {
		if finding.Severity != manifest.Notice && !slices.Contains(before.Findings, finding) {
			out.Findings = append(out.Findings, finding)
		}
	}
}

// testPolicy is the step of a source test that reads the policy.
func (rv *Reviewer) testPolicy(ctx context.Context, src Source) api.SourceStep {
	step := api.SourceStep{Name: "policy", OK: true, Detail: "it is valid"}
	loaded, err := rv.cfg.Sources.Load(ctx, src, manifest.Revision{})
	if err != nil {
		return api.SourceStep{Name: step.Name, Detail: err.Error()}
	}
	if loaded.Unsigned != nil {
		return api.SourceStep{Name: step.Name, Detail: loaded.Unsigned.Message}
	}
	_, _, problems := rv.compileBundle(ctx, loaded.Bundle)
	for _, p := range slices.Concat(loaded.Bundle.Problems, problems) {
		if p.Severity == manifest.Error {
			return api.SourceStep{Name: step.Name, Detail: p.String()}
		}
	}
	return step
}
