package sources

import (
	"context"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/sync/git"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// renderFetching renders a checkout, and again after fetching the submodules and LFS files that the
// rendering asked for. Only the stacks that use those are rendered twice.
func renderFetching(
	ctx context.Context, co *git.Checkout, render func() (*admission.Loaded, error),
) (*admission.Loaded, error) {
	for {
		loaded, err := render()
		if err != nil {
			return nil, err
		}
		if changed, err := co.FetchRequested(ctx); err != nil {
			return nil, err
		} else if changed {
			continue
		}
		// The notice also keeps a deployed stack from being pruned when its directory becomes a submodule.
		for _, dir := range co.Submodules() {
			loaded.Bundle.Problems = append(loaded.Bundle.Problems, manifest.Problem{
				Severity: manifest.Notice, Rule: manifest.RuleTree + string(git.ProblemSubmodule), File: dir,
				Message: "the submodule is not searched for stacks; list those in it under stacks: in gitops.yaml",
			})
		}
		loaded.Bundle.Problems = slices.Clone(loaded.Bundle.Problems)
		manifest.SortProblems(loaded.Bundle.Problems)
		loaded.Incomplete = co.Incomplete() || loaded.Bundle.Incomplete
		return loaded, nil
	}
}
