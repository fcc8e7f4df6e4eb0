package report

import (
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// notesOf returns the single lines at the end of a plan.
func notesOf(p api.Preview) (notes []string) {
	if len(p.Unchecked) > 0 {
		notes = append(notes, "No site or health check shows whether these work: "+state.ListSome(p.Unchecked)+".")
	}
	if i := slices.IndexFunc(p.Problems, isHeadCommit); i >= 0 {
		notes = append(notes, p.Problems[i].Message+".")
	}
	if len(p.Overriding) > 0 {
		notes = append(notes, "Stored variables override any value in Git: "+state.ListSome(p.Overriding)+". See `gitopsctl var ls`.")
	}
	notes = append(notes, p.Checkpoints...)
	notes = append(notes, p.Machines...)
	if len(p.InDocker) > 0 {
		notes = append(notes, "Left out until you run `gitopsctl adopt`: "+state.ListSome(p.InDocker)+".")
	}
	return notes
}

func isHeadCommit(p manifest.Problem) bool { return p.Rule == "plan.head-commit" }

// withoutKnown leaves out the messages that are not about the plan's commit.
func withoutKnown(p api.Preview) api.Preview {
	isKnown := func(problem manifest.Problem) bool { return slices.Contains(p.Known, problem) }
	p.Problems = slices.DeleteFunc(slices.Clone(p.Problems), isKnown)
	p.Findings = slices.DeleteFunc(slices.Clone(p.Findings), isKnown)
	return p
}
