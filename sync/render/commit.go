package render

import (
	"context"
	"maps"
	"slices"
	"strings"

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
	outside := manifest.Canonical([]any{p.Entry.Values, l.scope(p).Vars(), without.Problems})
	if !tree.NamesCommit && !checkout.CommitVariable.Match(outside) {
		return without, nil
	}
	vars := l.opts.commitVariables()
	withOtherTag := without
	if l.opts.Tag != "" {
		other := maps.Clone(vars)
		other["GITOPS_TAG"] += "0"
		if withOtherTag, err = l.renderWith(ctx, p, tree, other); err != nil {
			return nil, err
		}
	}
	r, err := l.renderWith(ctx, p, tree, vars)
	if err != nil {
		return nil, err
	}
	r.Found.UsesCommit = r.fingerprint() != without.fingerprint()
	if l.opts.Tag != "" {
		others := withOtherTag.images()
		r.Found.TaggedImages = slices.DeleteFunc(r.images(), func(image string) bool {
			isUnknown := withOtherTag.Stack == nil // the tag also names a file, for example
			return slices.Contains(others, image) || isUnknown && !strings.Contains(image, l.opts.Tag)
		})
	}
	r.addCondition(func(l *Loader) bool { return maps.Equal(vars, l.opts.commitVariables()) })
	return r, nil
}

// renderWith reads a stack again, with these variables of a commit.
func (l *Loader) renderWith(ctx context.Context, p Plan, tree *Tree, vars map[string]string) (*Rendering, error) {
	if l.needs != nil {
		*l.needs = *stackvalues.NewNeeds()
	}
	own := *l
	own.commit = vars
	tree.ResetReadLimit()
	return own.renderOnce(ctx, p, tree)
}

// expandCommit replaces the variables of the commit in a value of gitops.yaml, which has no other interpolation.
func (l *Loader) expandCommit(value string) string {
	for name, text := range l.commit {
		value = strings.ReplaceAll(value, "${"+name+"}", text)
	}
	return value
}

func (r *Rendering) images() (all []string) {
	if r.Stack == nil {
		return nil
	}
	for i := range r.Stack.Services {
		for _, c := range r.Stack.Services[i].Containers {
			all = append(all, c.Image)
		}
	}
	return all
}

func (r *Rendering) fingerprint() string {
	if r.Stack == nil {
		return manifest.Hash(r.Problems)
	}
	return manifest.Hash([]any{r.Stack, r.Stack.SecretValues})
}
