package admission

import (
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// knownProblems returns the value of [api.Preview.Known]. Errors are left out, because they decide the verdict.
func knownProblems(v *state.View, p api.Preview) (known []manifest.Problem) {
	source, _ := v.Sources.Get(p.Source)
	for _, problem := range slices.Concat(p.Findings, p.Problems) {
		stack, _ := v.Stacks.Get(problem.Stack)
		isSame := func(old manifest.Problem) bool {
			return old.Service == problem.Service && old.Message == problem.Message
		}
		isChanged := changesStack(plan.Plan{Steps: p.Steps}, problem.Stack)
		isOld := slices.ContainsFunc(stack.Value.Wanted.Problems, isSame) || problem.Rule == "plan.out-of-sync" && len(p.Steps) > 0
		wasUnused := problem.Rule == api.RuleUnused && slices.Contains(source.Value.Problems, problem)
		if problem.Severity != manifest.Error && !isChanged && isOld || wasUnused {
			known = append(known, problem)
		}
	}
	return known
}
