package render

import (
	"context"
	"maps"

	"github.com/gitopsd/gitopsd/sync/internal/checkout"
	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const shortCommitLength = 7

func (o *Options) commitVariables() map[string]string {
	commit := o.Revision.Commit
	vars := map[string]string{
		"GITOPS_COMMIT": commit, "GITOPS_COMMIT_SHORT": commit[:min(shortCommitLength, len(commit))], "GITOPS_TAG": o.Tag,
	}
	maps.DeleteFunc(vars, func(_, value string) bool { return value == "" })
	return vars
}

// render reads a stack, and again with the variables of the commit if it names one. Any other stack never sees them, so
// it stays cached from commit to commit.
func (l *Loader) render(ctx context.Context, p Plan, tree *Tree) (*Rendering, error) {
	without, err := l.renderOnce(ctx, p, tree)
	if err != nil {
		return nil, err
	}
	// A remote base is no file of the tree, but its unset variables are among the problems.
	if !tree.NamesCommit && !checkout.CommitVariable.Match(manifest.Canonical([]any{p.Entry.Values, without.Problems})) {
		return without, nil
	}
	if l.needs != nil {
		*l.needs = *stackvalues.NewNeeds()
	}
	vars := l.opts.commitVariables()
	own := *l
	own.commit = vars
	tree.ResetReadLimit()
	r, err := own.renderOnce(ctx, p, tree)
	if err == nil {
		r.Found.UsesCommit = r.fingerprint() != without.fingerprint()
		r.addCondition(func(l *Loader) bool { return maps.Equal(vars, l.opts.commitVariables()) })
	}
	return r, err
}

func (r *Rendering) fingerprint() string {
	if r.Stack == nil {
		return manifest.Hash(r.Problems)
	}
	return manifest.Hash([]any{r.Stack, r.Stack.SecretValues})
}
