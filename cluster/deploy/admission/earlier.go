package admission

import (
	"cmp"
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
	// FindAncestors returns the commits that are reachable from tip, which is included, and that have a name. That is a
	// tag, which is then their ref, or else the start of an ID.
	FindAncestors(ctx context.Context, src Source, tip, name string) ([]manifest.Revision, error)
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
func (rv *Reviewer) RenderEarlier(ctx context.Context, stack *state.Stack, name string) (*EarlierStack, error) {
	ctx, cancel := context.WithTimeout(ctx, earlierTimeout)
	defer cancel()
	source, _ := rv.View().Sources.Get(stack.Source)
	src, err := rv.OpenSource(source.Value.Omitted.Restore(source.Value))
	if err != nil {
		return nil, err
	}
	rev, err := rv.findEarlierCommit(ctx, src, source.Value.Accepted, name)
	if err != nil {
		return nil, err
	}
	for _, o := range slices.Backward(stack.History) { // its tag may have moved since
		if o.Revision.Commit == rev.Commit && rev.Ref == "" {
			src.DefaultTag = o.Revision.Version()
		}
	}
	src.DefaultTag = cmp.Or(rev.Ref, src.DefaultTag)
	loaded, err := rv.loadEarlier(ctx, src, manifest.Revision{Ref: rev.Commit})
	if err != nil {
		return nil, api.Conflictf("%v", err)
	}
	rev.Ref = source.Value.Accepted.Ref
	if src.TagRange != "" {
		rev.Ref = cmp.Or(loaded.Bundle.Revision.Ref, src.DefaultTag)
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

func (rv *Reviewer) findEarlierCommit(
	ctx context.Context, src Source, tip manifest.Revision, name string,
) (manifest.Revision, error) {
	found, err := rv.findAncestor(ctx, src, tip, name)
	if err == nil && found.Commit == "" {
		err = api.Conflictf("source %s has no commit or tag %.64q up to its accepted revision %s", src.Name, name, tip)
	}
	return found, err
}

// findAncestor returns the commit with a name that tip contains, or the zero value.
func (rv *Reviewer) findAncestor(
	ctx context.Context, src Source, tip manifest.Revision, name string,
) (none manifest.Revision, _ error) {
	finder, ok := rv.cfg.Sources.(AncestorFinder)
	if !ok || api.IsPreviewSource(src.Name) || tip.Commit == "" {
		return none, nil
	}
	switch found, err := finder.FindAncestors(ctx, src, tip.Commit, name); {
	case err != nil:
		return none, api.Conflictf("%v", err)
	case len(found) > 1:
		return none, api.Conflictf("%d commits start with %q; give more digits", len(found), name)
	case len(found) == 1:
		return found[0], nil
	}
	return none, nil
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
