package admission

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file renders a stack as an earlier commit had it, for a rollback.

// earlierTimeout limits the search for a commit, its rendering and the replication of its files.
const earlierTimeout = 4 * time.Minute

// AncestorFinder is an optional interface of [Sources].
type AncestorFinder interface {
	// FindAncestors returns the commits with a prefix that are reachable from tip, which is included.
	FindAncestors(ctx context.Context, src Source, tip, prefix string) ([]string, error)
}

// EarlierStack is a stack of an earlier commit, rendered with the current values.
type EarlierStack struct {
	Revision  manifest.Revision
	Stack     *manifest.Stack
	Platforms map[string][]string // by service key
	Digest    string              // what policy has evaluated for the service of [Reviewer.RenderWithService]
}

// RenderEarlier renders a stack at a commit, and replicates its files. The commit must precede the source's accepted
// revision, so that an operator cannot deploy what was never merged or approved. The caller evaluates policy.
func (rv *Reviewer) RenderEarlier(ctx context.Context, stack *state.Stack, prefix string) (*EarlierStack, error) {
	ctx, cancel := context.WithTimeout(ctx, earlierTimeout)
	defer cancel()
	source, _ := rv.View().Sources.Get(stack.Source)
	src, err := rv.OpenSource(source.Value.Omitted.Restore(source.Value))
	if err != nil {
		return nil, err
	}
	rev := source.Value.Accepted
	if rev.Commit, err = rv.findEarlierCommit(ctx, src, rev, prefix); err != nil {
		return nil, err
	}
	loaded, err := rv.loadEarlier(ctx, src, manifest.Revision{Ref: rev.Commit})
	if err != nil {
		return nil, api.Conflictf("%v", err)
	}
	if err := checkEarlier(loaded, stack.Name, rev); err != nil {
		return nil, err
	}
	in, err := rv.review(ctx, loaded, nil)
	if err != nil {
		return nil, err
	}
	v := rv.View()
	b, err := rv.cfg.Secrets.PreviewBundle(ctx, v, loaded.Bundle)
	if err != nil {
		return nil, err
	}
	b = accept.CarryOver(v, b)
	if err := rv.storeBlobs(loaded); err != nil {
		return nil, err
	}
	if err := rv.cfg.Files.Replicate(ctx, slices.Collect(maps.Keys(loaded.Bundle.Blobs))); err != nil {
		return nil, err
	}
	at := slices.IndexFunc(b.Stacks, func(s manifest.Stack) bool { return s.Name == stack.Name })
	return &EarlierStack{Revision: rev, Stack: &b.Stacks[at], Platforms: in.platforms}, nil
}

func (rv *Reviewer) findEarlierCommit(ctx context.Context, src Source, tip manifest.Revision, prefix string) (string, error) {
	var found []string
	if finder, ok := rv.cfg.Sources.(AncestorFinder); ok && !api.IsPreviewSource(src.Name) {
		var err error
		if found, err = finder.FindAncestors(ctx, src, tip.Commit, prefix); err != nil {
			return "", api.Conflictf("%v", err)
		}
	}
	switch len(found) {
	case 0:
		return "", api.Conflictf("source %s has no commit %.64q up to its accepted revision %s", src.Name, prefix, tip)
	case 1:
		return found[0], nil
	}
	return "", api.Conflictf("%d commits start with %q; give more digits", len(found), prefix)
}

// checkEarlier returns why a loaded commit has no usable version of a stack.
func checkEarlier(loaded *Loaded, stack string, rev manifest.Revision) error {
	if loaded.Unsigned != nil {
		return api.Deniedf(loaded.Unsigned.ID, "%s", loaded.Unsigned.Message)
	}
	for _, p := range loaded.Bundle.Problems {
		if p.Severity == manifest.Error && (p.Stack == "" || p.Stack == stack) {
			return api.Conflictf("%s cannot be deployed from %s: %s", stack, rev, p)
		}
	}
	if !slices.ContainsFunc(loaded.Bundle.Stacks, func(s manifest.Stack) bool { return s.Name == stack }) {
		return api.Conflictf("%s has no stack %s", rev, stack)
	}
	return nil
}
