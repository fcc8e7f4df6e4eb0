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
		isOfService := v.Services.Has(state.ServiceKey(problem.Stack, problem.Service))
		isChanged := slices.ContainsFunc(p.Steps, func(s plan.Step) bool {
			return s.Stack == problem.Stack && (!isOfService || s.Service == "" || s.Service == problem.Service)
		})
		isOfCluster := problem.Rule == "plan.out-of-sync" || problem.Rule == "secret-unset" // no revision stores these
		isOld := slices.ContainsFunc(stack.Value.Wanted.Problems, isSame) || isOfCluster && len(p.Steps) > 0
		wasUnused := problem.Rule == api.RuleUnused && slices.Contains(source.Value.Problems, problem)
		if problem.Severity != manifest.Error && !isChanged && isOld || wasUnused {
			known = append(known, problem)
		}
	}
	return known
}

// withoutUnadopted leaves out the stacks that wait for adopt, because they start nothing, and the removal of those that
// have never run. It sums up the rest.
func withoutUnadopted(v *state.View, p api.Preview) api.Preview {
	p.InDocker = slices.DeleteFunc(v.Stacks.Keys(), func(name string) bool {
		return v.Stacks.Ref(name).Value.Source != p.Source || !v.AwaitsAdoption(name)
	})
	isLeftOut := func(problem manifest.Problem) bool { return slices.Contains(p.InDocker, problem.Stack) }
	p.Problems = slices.DeleteFunc(slices.Clone(p.Problems), isLeftOut)
	p.Findings = slices.DeleteFunc(slices.Clone(p.Findings), isLeftOut)
	p.Data = slices.DeleteFunc(slices.Clone(p.Data), func(d api.DataNote) bool { return slices.Contains(p.InDocker, d.Stack) })
	p.Steps = slices.DeleteFunc(slices.Clone(p.Steps), func(s plan.Step) bool {
		stack, _ := v.Stacks.Get(s.Stack)
		removesNothing := s.Action == plan.ActRemove && s.Volume == "" && stack.Value.Applied == nil
		return removesNothing || slices.Contains(p.InDocker, s.Stack)
	})
	p.Summary = api.Summarize(p.Steps)
	return p
}
