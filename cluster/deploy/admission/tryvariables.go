package admission

import (
	"context"
	"slices"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// TryVariables renders the newest revision of a source with a set of variables in place of the stored one, and returns
// its problems. It stores nothing.
func (rv *Reviewer) TryVariables(ctx context.Context, set manifest.VariableSet) ([]manifest.Problem, error) {
	e, _ := rv.View().Sources.Get(set.Source)
	if e.Value.Seen.Commit == "" {
		return nil, nil
	}
	src, err := rv.OpenSource(e.Value)
	if err != nil {
		return nil, err
	}
	if src.Values, err = rv.cfg.Secrets.Values(rv.View(), src.Name); err != nil {
		return nil, err
	}
	isReplaced := func(stored manifest.VariableSet) bool {
		return stored.VariableScope == set.VariableScope && stored.From == ""
	}
	if at := slices.IndexFunc(src.Values.Sets, isReplaced); at >= 0 {
		src.Values.Sets[at] = set
	} else {
		src.Values.Sets = append(src.Values.Sets, set)
	}
	loaded, err := rv.cfg.Sources.Load(ctx, src, e.Value.Seen)
	if err != nil {
		return nil, err
	}
	return loaded.Bundle.Problems, nil
}
