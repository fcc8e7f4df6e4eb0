package admission

import (
	"context"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the revision that a sync waits for.

// WaitOf returns the checks for which a commit or tag waits, given the results of [Pipeline.ResolvePassed]. The reason
// is zero if passed contains it. It is an error if the tip does not.
func (p *Pipeline) WaitOf(
	ctx context.Context, s state.Source, name string, passed manifest.Revision, wait state.CheckWait,
) (state.Reason, error) {
	tip := passed
	if wait.Reason.ID != "" {
		tip = wait.Revision
	}
	found, err := p.findFollowed(ctx, s, tip, name)
	switch {
	case err != nil:
		return state.Reason{}, err
	case found.Commit == "":
		return state.Reason{}, api.Conflictf("source %s does not follow %.64q: its newest revision is %s, which does not "+
			"contain it; push it, or compare it with the branch or tags in `gitopsctl source ls`", s.Name, name, tip)
	case tip == passed, found.Commit == tip.Commit && tip.Commit != passed.Commit:
		return wait.Reason, nil
	}
	if inPassed, err := p.findFollowed(ctx, s, passed, name); err != nil || inPassed.Commit != "" {
		return state.Reason{}, err
	}
	if hasFailed := catalog.Lookup(wait.Reason.ID).EndedBy == catalog.ByCommit; hasFailed && slices.Contains(wait.Tips, found.Commit) {
		if _, why, err := p.findPassed(ctx, s, manifest.Revision{Ref: tip.Ref, Commit: found.Commit}); why.ID != "" || err != nil {
			return why, err // its own checks may still pass
		}
	}
	return wait.Reason, nil
}

// findFollowed returns the commit with a name if deploying rev deploys it too, or the zero value. A lower version does
// not stand for a higher one, even if they share their commit.
func (p *Pipeline) findFollowed(
	ctx context.Context, s state.Source, rev manifest.Revision, name string,
) (manifest.Revision, error) {
	src, err := p.OpenSource(s)
	if err != nil {
		return manifest.Revision{}, err
	}
	found, err := p.findAncestor(ctx, src, rev, name)
	if s.FollowsTags() && isLowerVersion(rev.Ref, found.Ref) {
		return manifest.Revision{}, err
	}
	return found, err
}
