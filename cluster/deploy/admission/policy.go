package admission

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// errNoPolicy reports that the policy source has not been loaded.
var errNoPolicy = errors.New("policy is not loaded")

// PolicySource returns the source that holds the policy, if there is one.
func PolicySource(v *state.View) (state.Source, bool) {
	for _, e := range v.Sources.All() {
		if e.Value.Policy && !e.Value.Removing {
			return e.Value, true
		}
	}
	return state.Source{}, false
}

func (rv *Reviewer) activePolicy() (*policy.Engine, error) {
	if e := rv.engine.Load(); e != nil {
		return e, nil
	}
	src, _ := PolicySource(rv.View())
	return nil, fmt.Errorf(
		"deployments are waiting for policy source %s (check it with `gitopsctl source test %s`): %w",
		src.Name, src.Name, errNoPolicy)
}

// CheckMountTarget evaluates policy for the path that a mount resolves to on this node. Only the
// leader loads the policy source; other nodes use their local policy.
func (rv *Reviewer) CheckMountTarget(s *manifest.Stack, written, real string, readOnly bool) error {
	engine := cmp.Or(rv.engine.Load(), rv.LocalPolicy())
	if engine == nil {
		return nil
	}
	return engine.Behind(context.Background(), s, written, real, readOnly)
}

// PolicyHash returns the hash of the active policy, or "" if none is loaded.
func (rv *Reviewer) PolicyHash() string {
	if e := rv.engine.Load(); e != nil {
		return e.Hash()
	}
	return ""
}

// compilePolicy compiles a revision of the policy source. Errors become problems of the revision, which keeps it from
// being accepted. One that has been accepted stays in force, even if a part of it has no effect.
func (rv *Reviewer) compilePolicy(ctx context.Context, s state.Source, loaded *Loaded) (*revision, error) {
	in := &revision{loaded: loaded, multiPlatform: true} // no images to look up
	if loaded.Unsigned != nil || manifest.HasErrors(loaded.Bundle.Problems) {
		return in, nil
	}
	engine, err := rv.compile(ctx, loaded.Policy)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	isAccepted := s.Accepted == loaded.Bundle.Revision
	if engine != nil && isAccepted {
		err = engine.Unused()
	}
	if err != nil {
		loaded.Bundle.Problems = append(loaded.Bundle.Problems, policy.Problems(catalog.PolicyBroken, err)...)
	}
	if err == nil || isAccepted {
		in.engine = engine
		loaded.Bundle.EmptiesPolicy = engine != nil && rv.emptiesPolicy(rv.View(), s, loaded.Bundle, engine)
	}
	return in, nil
}

// compile returns the engine of a policy, or nil if it cannot be evaluated, and why it may not come into force.
func (rv *Reviewer) compile(ctx context.Context, src policy.Source) (*policy.Engine, error) {
	engine, err := rv.cfg.Policy.With(ctx, src)
	if err != nil {
		return nil, err
	}
	return engine, errors.Join(engine.Unused(), checkSourceNames(rv.View(), &src))
}

// checkSourceNames refuses a source that does not exist, if it looks like a misspelling of one that the policy leaves
// out. Any other may be added later, or belong to another cluster.
func checkSourceNames(v *state.View, src *policy.Source) error {
	var errs []error
	check := func(at, name string, candidates []string) {
		near := api.Nearest(name, candidates)
		if v.Sources.Ref(name) == nil && len(near) > 0 {
			errs = append(errs, fmt.Errorf("%s: there is no source %s; write %s, or add that source first", at, name, near[0]))
		}
	}
	unlisted := slices.DeleteFunc(stackSources(v), func(name string) bool {
		_, isListed := src.Teams.Sources[name]
		return isListed
	})
	for _, name := range state.Keys(src.Teams.Sources) {
		if name != team.Others {
			check(policy.SettingsFile, name, unlisted)
		}
	}
	for _, x := range src.Exemptions {
		if owner := team.ScopeOfStack(v, x.Stack).Source; owner != "" {
			check(fmt.Sprintf("%s:%d", x.File, x.Line), x.Source, []string{owner})
		}
	}
	return errors.Join(errs...)
}

// SetLocalPolicy replaces the node's own policy, unless the new one has an error. The caller then activates it.
func (rv *Reviewer) SetLocalPolicy(ctx context.Context, src policy.Source) error {
	engine, err := rv.compile(ctx, src)
	if err == nil {
		rv.localSince.Store(rv.cfg.Now().Unix())
		rv.local.Store(engine)
	}
	return err
}

// reloadPolicy activates the last accepted policy from the local checkout. It contacts Git only if
// that fails or no policy was accepted yet.
func (p *Pipeline) reloadPolicy(ctx context.Context) error {
	s, ok := PolicySource(p.View())
	if !ok { // another leader may have removed it
		return p.Do(ctx, func() error { return p.SetPolicy(ctx, p.LocalPolicy()) })
	}
	tip := Tip{Source: s.Name}
	src, err := p.OpenSource(s)
	if err == nil && s.Accepted.Commit != "" {
		var in *revision
		if in, err = p.prepare(ctx, s.Omitted.Restore(s), s.Accepted); err == nil && in.engine != nil {
			return p.Do(ctx, func() error { return p.activateIfAccepted(ctx, s.Name, in) })
		}
		p.cfg.Logger.Warn("failed to reload the accepted policy; fetching its source", "source", s.Name, "revision",
			s.Accepted.String(), "err", err)
	}
	if err == nil || s.Accepted.Commit != "" {
		tip.Revision, err = p.cfg.Sources.Newest(ctx, src)
	}
	tip.Err = err
	_ = p.HandleTip(ctx, tip) // the error is recorded on the source, and the watcher retries
	return ctx.Err()
}

// activateIfAccepted activates the policy of a revision once it is accepted. It must run in the
// decision loop.
func (p *Pipeline) activateIfAccepted(ctx context.Context, source string, in *revision) error {
	e, ok := p.View().Sources.Get(source)
	rev := in.loaded.Bundle.Revision
	if in.engine == nil || !ok || e.Value.Accepted != rev {
		return nil
	}
	if hash := in.engine.Hash(); e.Value.PolicyHash != hash {
		next := e.Value
		next.PolicyHash = hash
		plan := plan.Plan{
			Steps: []plan.Step{{Action: plan.ActAccept, Cause: plan.CauseRevision, Source: source,
				Revision: rev,
				Reason: state.Reason{
					ID:      ReasonNewPolicy,
					Message: fmt.Sprintf("activated policy %.12s from %s", hash, rev),
				}}},
			Items: []state.Item{{state.Put(source, e.Version, next)}},
		}
		if err := p.ProposePlan(ctx, &plan, p.View()); err != nil {
			return err
		}
	}
	return p.SetPolicy(ctx, in.engine)
}

// SetPolicy activates a policy and reviews all stacks with it. It must run in the decision loop.
func (p *Pipeline) SetPolicy(ctx context.Context, engine *policy.Engine) error {
	was := p.engine.Swap(engine)
	if was != nil && was.Hash() == engine.Hash() && !p.reviewedAt.IsZero() {
		return nil
	}
	if was == nil {
		p.cfg.Sources.Trigger("") // sources were waiting for the policy
	}
	return p.reviewAll(ctx)
}
