package accept

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides whether a revision needs approval before any stack follows it.

const ifIntended = "if this is intended, run `%s`"

// WaitsOf returns a step for each approval that [Revision] would wait for. The bundle must be carried over.
func WaitsOf(v *state.View, in Intake, src state.Source) []plan.Step {
	a := newAcceptance(v, in, src)
	reasons, holds := a.approvals()
	for _, why := range reasons {
		a.addStep(plan.ActWait, plan.CauseRevision, "", why)
	}
	for _, stack := range state.Keys(holds) {
		for _, h := range holds[stack] {
			a.addStep(plan.ActWait, plan.CauseRevision, stack, a.adviseApproval(h.why, stack, in.Bundle.Revision))
		}
	}
	return a.plan.Steps
}

// approvals returns why the whole revision waits, and the holds of its stacks. A revision that waits lists its new holds
// among its own reasons, so that one approval is enough.
func (a *acceptance) approvals() (reasons []state.Reason, byStack map[string][]hold) {
	reasons = a.revisionReasons()
	holds := a.findHolds()
	if len(reasons) == 0 {
		return nil, holdsByStack(holds)
	}
	var shown []hold
	listed := 0
	for _, h := range holds {
		if a.needsOwnApproval(h) {
			shown = append(shown, h)
		} else if listed++; listed <= maxListedHolds {
			reasons = append(reasons, a.adviseApproval(h.why, a.in.Source, a.in.Bundle.Revision))
		}
	}
	return reasons, holdsByStack(shown)
}

// revisionReasons lists why the whole revision is held. An approval covers one commit.
func (a *acceptance) revisionReasons() (reasons []state.Reason) {
	if a.in.Unsigned != nil {
		return []state.Reason{*a.in.Unsigned}
	}
	if a.isApproved() {
		return nil
	}
	const afterReview = "review `gitopsctl plan`, then run `%s`"
	approve := deployment.ApproveCommand(a.in.Source, a.in.Bundle.Revision)
	if flags := a.src.Omitted.Flags(a.in.Bundle.Revision.Ref); flags != "" {
		why := plan.Reasonf(catalog.SourceOmitted, "it was added again without %s", flags)
		reasons = append(reasons, why.Advise("run `gitopsctl source set %s %s`; "+ifIntended, a.in.Source, flags, approve))
	}
	if a.src.Accepted.Commit == "" && !a.src.Yes {
		why := plan.Reasonf(catalog.SourceFirst, "the first revision of a new source needs approval: "+afterReview+
			", or `gitopsctl adopt` if its projects run in Docker", approve)
		reasons = append(reasons, why)
	}
	if why, holds := a.checkRewind(); holds {
		reasons = append(reasons, why.Advise(ifIntended+", otherwise push the newer commit again", approve))
	}
	if a.in.Relation == RelationUnknown {
		why := plan.Reasonf(catalog.SourceRewind, "cannot determine whether %s is older than the deployed commit %s: "+
			"the commits between them are missing", a.in.Bundle.Revision, plan.ShortCommit(a.src.Accepted))
		reasons = append(reasons, why.Advise(afterReview, approve))
	}
	if why, holds := a.checkPruneBudget(); holds {
		reasons = append(reasons, why.Advise(ifIntended, approve))
	}
	if why, holds := a.checkEmptiedPolicy(); holds {
		reasons = append(reasons, why.Advise(ifIntended, approve))
	}
	if why, holds := a.checkChangeBudget(); holds {
		reasons = append(reasons, why.Advise(afterReview, approve))
	}
	return reasons
}

func (a *acceptance) checkRewind() (state.Reason, bool) {
	rev := a.in.Bundle.Revision
	wasRewound := slices.ContainsFunc(a.src.Waiting, func(why state.Reason) bool { return why.ID == catalog.SourceRewind })
	cause := rev.Ref + " was moved back"
	if before := a.src.Accepted.Ref; before != rev.Ref {
		cause = "the source now follows " + rev.Ref + " instead of " + before
	}
	if wasRewound && a.in.Relation == RelationDiverged {
		return plan.Reasonf(catalog.SourceRewind, "%s lacks the deployed commit %s because %s",
			rev, plan.ShortCommit(a.src.Accepted), cause), true
	}
	return plan.Reasonf(catalog.SourceRewind, "%s is older than the deployed commit %s because %s",
		rev, plan.ShortCommit(a.src.Accepted), cause), a.in.Relation == RelationRewind
}

func (a *acceptance) isApproved() bool {
	return a.in.approved || IsApproved(&a.src, a.in.Bundle.Revision)
}

// IsApproved reports whether a user has approved this commit of a source.
func IsApproved(src *state.Source, rev manifest.Revision) bool {
	return rev.Commit != "" && src.Approved == rev.Commit
}

// checkChangeBudget reports whether the revision changes too many deployed services. New services
// do not count.
func (a *acceptance) checkChangeBudget() (state.Reason, bool) {
	budget := a.in.Bundle.Settings.ChangeBudget
	if budget == 0 {
		return state.Reason{}, false
	}
	changed, services := 0, 0
	for i := range a.in.Bundle.Stacks {
		spec := &a.in.Bundle.Stacks[i]
		e, _ := a.v.Stacks.Get(spec.Name)
		if e.Value.Applied == nil || e.Value.Source != a.in.Source {
			continue
		}
		runs, _ := a.v.Releases.Get(e.Value.Applied.Release)
		services += len(runs.Value.Services)
		if a.in.Unchanged[spec.Name] {
			continue
		}
		next := ReleaseOf(spec)
		for _, name := range runs.Value.Names() {
			if to := next.Services[name]; to != "" && to != runs.Value.Services[name] {
				changed++
			}
		}
	}
	return plan.Reasonf(catalog.ChangeBudget, "the revision changes %d of %d services, more than the changeBudget of %d%%",
		changed, services, budget), changed*100 > services*budget
}

// checkPruneBudget reports whether the revision removes all of the source's stacks, services or
// volumes, or more of them than the budget allows.
func (a *acceptance) checkPruneBudget() (state.Reason, bool) {
	if len(a.gone) == 0 && !a.revision.DropsServices() {
		return state.Reason{}, false
	}
	budget := cmp.Or(a.in.Bundle.Settings.PruneBudget, manifest.DefaultPruneBudget)
	gone := slices.DeleteFunc(slices.Clone(a.gone), func(name string) bool { // stacks that never ran do not count
		return lookup.Stack(a.v, name).Applied == nil
	})
	var removed []string // those of which no service moves to another stack
	stacks, services, lost := 0, 0, 0
	revision := &change.Revision{View: a.v, Source: a.in.Source, Bundle: a.in.Bundle}
	for name, s := range a.v.Stacks.All() {
		if s.Value.Source != a.in.Source || s.Value.Removing || s.Value.Applied == nil {
			continue
		}
		stacks++
		rel, _ := a.v.Releases.Get(s.Value.Applied.Release)
		services += len(rel.Value.Services)
		if slices.Contains(gone, name) {
			unreplaced := revision.CountUnreplaced(&rel.Value, nil)
			lost += unreplaced
			if unreplaced == len(rel.Value.Services) {
				removed = append(removed, name)
			}
			continue
		}
		next := a.revision.Rendered(name)
		if next == nil || next.PruneOff {
			continue
		}
		lost += revision.CountUnreplaced(&rel.Value, next)
	}
	over := func(lost, of int) bool { return lost > 0 && (lost == of || lost*100 > of*budget) }
	limit := func(lost, of int) string {
		if lost*100 > of*budget {
			return fmt.Sprintf("the prune budget is %d%%", budget)
		}
		return "removing all of them needs approval under any prune budget"
	}
	switch {
	case over(len(removed), stacks):
		return plan.Reasonf(catalog.PruneBudget, "the revision removes %d of %d stacks (%s); %s",
			len(removed), stacks, strings.Join(removed, ", "), limit(len(removed), stacks)), true
	case over(lost, services):
		return plan.Reasonf(catalog.PruneBudget, "the revision removes %d of %d services; %s", lost, services, limit(lost, services)), true
	}
	if data, of := a.lostVolumes(gone); over(len(data), of) {
		return plan.Reasonf(catalog.PruneBudget,
			"the revision deletes %d of %d volumes with their data (%s); %s",
			len(data), of, strings.Join(data, ", "), limit(len(data), of)), true
	}
	return state.Reason{}, false
}
