package admission

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile"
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
	engine := cmp.Or(rv.engine.Load(), rv.cfg.Policy)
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

// compilePolicy compiles a revision of the policy source. Errors become problems of the revision,
// which keeps it from being accepted.
func (rv *Reviewer) compilePolicy(ctx context.Context, loaded *Loaded) (*revision, error) {
	in := &revision{loaded: loaded, multiPlatform: true} // no images to look up
	if loaded.Unsigned != nil || manifest.HasErrors(loaded.Bundle.Problems) {
		return in, nil
	}
	engine, err := rv.cfg.Policy.With(ctx, loaded.Policy)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if err == nil && !loaded.Policy.Node.IsZero() && rv.View().Readable(rv.cfg.ID) < NodeRulesFormat {
		err = fmt.Errorf("some nodes would ignore %s and %s; upgrade gitopsd on all nodes, then commit again",
			policy.ImagesFile, policy.RuntimeFile)
	}
	if err != nil {
		loaded.Bundle.Problems = append(loaded.Bundle.Problems, policy.Problems(reconcile.ReasonBadPolicy, err)...)
		return in, nil
	}
	in.engine = engine
	return in, nil
}

// reloadPolicy activates the last accepted policy from the local checkout. It contacts Git only if
// that fails or no policy was accepted yet.
func (p *Pipeline) reloadPolicy(ctx context.Context) error {
	s, ok := PolicySource(p.View())
	if !ok { // another leader may have removed it
		return p.Do(ctx, func() error { return p.SetPolicy(ctx, p.cfg.Policy) })
	}
	tip := Tip{Source: s.Name}
	src, err := p.OpenSource(s)
	if err == nil && s.Accepted.Commit != "" {
		var in *revision
		if in, err = p.prepare(ctx, s, s.Accepted); err == nil && in.engine != nil {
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
		plan := reconcile.Plan{
			Steps: []reconcile.Step{{Action: reconcile.ActAccept, Cause: reconcile.CauseRevision, Source: source,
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
