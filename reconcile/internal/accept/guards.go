package accept

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides whether a revision needs approval before any stack follows it.

// A guard holds a whole revision until a user approves its commit.
type guard struct {
	check  func(a *acceptance) (why state.Reason, holds bool)
	advice string // the format of the next step; its argument is the approve command
}

const ifIntended = "if this is intended, run `%s`"

// guards are reported in this order.
var guards = []guard{
	{(*acceptance).checkRewind, ifIntended + ", otherwise push the newer commit again"},
	{(*acceptance).checkUnknownHistory, "review `gitopsctl plan`, then run `%s`"},
	{(*acceptance).checkRename, ifIntended},
	{(*acceptance).checkHiddenData, ifIntended},
	{(*acceptance).checkEmptyStarts, ifIntended},
	{(*acceptance).checkSecondWriters, ifIntended},
	{(*acceptance).checkEmptyReplicas, ifIntended},
	{(*acceptance).checkMissingSources, ifIntended},
	{(*acceptance).checkGeneratedValues, "to continue, run `%s`"},
	{(*acceptance).checkPruneBudget, ifIntended},
	{(*acceptance).checkChangeBudget, "review `gitopsctl plan`, then run `%s`"},
}

// WaitsOf lists why [Revision] would hold a whole revision of a source. The bundle must be carried over.
func WaitsOf(v *state.View, in Intake, src state.Source) []state.Reason {
	return newAcceptance(v, in, src).approvalReasons()
}

// approvalReasons lists why the whole revision is held. An approval covers one commit.
func (a *acceptance) approvalReasons() (reasons []state.Reason) {
	if a.in.Unsigned != nil {
		return []state.Reason{*a.in.Unsigned}
	}
	if a.isApproved() {
		return nil
	}
	approve := "gitopsctl approve " + a.in.Source
	if rev := a.in.Bundle.Revision; rev.Commit != "" { // a plan of uncommitted files has no commit
		approve += " --revision " + plan.ShortCommit(rev)
	}
	if a.src.Accepted.Commit == "" && !a.src.Yes {
		reasons = append(reasons, state.Reason{
			ID:      ReasonFirst,
			Message: "the first revision of a new source needs approval: review `gitopsctl plan`, then run `" + approve + "`",
		})
	}
	for _, g := range guards {
		if why, holds := g.check(a); holds {
			reasons = append(reasons, why.Advise(g.advice, approve))
		}
	}
	return reasons
}

func (a *acceptance) checkRewind() (state.Reason, bool) {
	rev := a.in.Bundle.Revision
	return plan.Reasonf(ReasonRewind, "%s is older than the deployed commit %s because %s was moved back",
		rev, plan.ShortCommit(a.src.Accepted), rev.Ref), a.in.Relation == RelationRewind
}

func (a *acceptance) checkUnknownHistory() (state.Reason, bool) {
	return plan.Reasonf(ReasonRewind, "cannot determine whether %s is older than the deployed commit %s: "+
		"the commits between them are missing", a.in.Bundle.Revision, plan.ShortCommit(a.src.Accepted),
	), a.in.Relation == RelationUnknown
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
		next := releaseOf(spec)
		for _, name := range runs.Value.Names() {
			if to := next.Services[name]; to != "" && to != runs.Value.Services[name] {
				changed++
			}
		}
	}
	return plan.Reasonf(ReasonChanges, "the revision changes %d of %d services, more than the changeBudget of %d%%",
		changed, services, budget), changed*100 > services*budget
}

// checkRename reports whether a removed stack appears to be renamed and would leave its data behind.
func (a *acceptance) checkRename() (state.Reason, bool) {
	for _, name := range a.gone {
		old := &a.v.Stacks.Ref(name).Value
		for _, newName := range a.revision.NewNames(old) {
			for _, vol := range a.v.Volumes.All() {
				if vol.Value.Stack != name || !a.isLostByRename(vol.Value, old, newName) {
					continue
				}
				fate := "stays under the old name"
				if a.prunesVolumes(*old) {
					fate = "would be deleted with the old stack"
				}
				return plan.Reasonf(ReasonRenamed,
					"stack %s appears to be renamed to %s; its data (including %s) %s, "+
						"and %s would start empty: keep the old name with `name: %s`",
					name, newName, vol.Value.Name, fate, newName, name), true
			}
		}
	}
	return state.Reason{}, false
}

// isLostByRename reports whether a stack under its new name would lack the data of one of its volumes.
func (a *acceptance) isLostByRename(vol state.Volume, old *state.Stack, name string) bool {
	next := a.revision.Rendered(name)
	follows := vol.Kind == manifest.MountVolume && next != nil &&
		slices.ContainsFunc(next.Volumes, func(v manifest.Volume) bool { return v.Name == vol.Name })
	if follows || vol.Kind == manifest.MountBind || vol.Unwritten {
		return false
	}
	if a.prunesVolumes(*old) {
		return true
	}
	renamed := vol
	if rest, isDerived := strings.CutPrefix(vol.Name, vol.Stack); isDerived {
		renamed.Stack = name
		renamed.Name = name + rest
		other := a.v.Volumes.Ref(state.VolumeKey(vol.Node, vol.Kind, renamed.Name))
		if other != nil && other.Value.Removing == nil && !other.Value.Unwritten { // a rename is reverted
			return false
		}
	}
	if old.Removing || next == nil { // its use is unknown
		return true
	}
	return len(data.StackServicesUsing(a.v, old, vol)) > 0 ||
		slices.ContainsFunc(next.Services, func(s manifest.Service) bool { return data.UsesVolume(name, &s, renamed) })
}

// checkPruneBudget reports whether the revision removes all of the source's stacks, services or
// volumes, or more of them than the budget allows.
func (a *acceptance) checkPruneBudget() (state.Reason, bool) {
	if len(a.gone) == 0 && !a.revision.DropsServices() {
		return state.Reason{}, false
	}
	budget := a.in.Bundle.Settings.PruneBudget
	if budget == 0 {
		budget = manifest.DefaultPruneBudget
	}
	gone := slices.DeleteFunc(slices.Clone(a.gone), func(name string) bool { // stacks that never ran do not count
		s, _ := a.v.Stacks.Get(name)
		return s.Value.Applied == nil
	})
	stacks, services, lost := 0, 0, 0
	for name, s := range a.v.Stacks.All() {
		if s.Value.Source != a.in.Source || s.Value.Removing || s.Value.Applied == nil {
			continue
		}
		stacks++
		rel, _ := a.v.Releases.Get(s.Value.Applied.Release)
		services += len(rel.Value.Services)
		if slices.Contains(gone, name) {
			lost += len(rel.Value.Services)
			continue
		}
		next := a.revision.Rendered(name)
		if next == nil || next.PruneOff {
			continue
		}
		lost += a.revision.CountUnreplaced(&rel.Value, next)
	}
	over := func(lost, of int) bool { return lost > 0 && (lost == of || lost*100 > of*budget) }
	limit := func(lost, of int) string {
		if lost*100 > of*budget {
			return fmt.Sprintf("the prune budget is %d%%", budget)
		}
		return "removing all of them needs approval under any prune budget"
	}
	switch {
	case over(len(gone), stacks):
		return plan.Reasonf(ReasonBudget, "the revision removes %d of %d stacks (%s); %s",
			len(gone), stacks, strings.Join(gone, ", "), limit(len(gone), stacks)), true
	case over(lost, services):
		return plan.Reasonf(ReasonBudget, "the revision removes %d of %d services; %s", lost, services, limit(lost, services)), true
	}
	if data, of := a.lostVolumes(gone); over(len(data), of) {
		return plan.Reasonf(ReasonBudget,
			"the revision deletes %d of %d volumes with their data (%s); %s",
			len(data), of, strings.Join(data, ", "), limit(len(data), of)), true
	}
	return state.Reason{}, false
}

// ReasonGeneratedLost is given when a chart would use existing data with other generated values.
const ReasonGeneratedLost = manifest.RuleGeneratedLost

// checkGeneratedValues reports whether the revision needs approval because rendering has found such a chart.
func (a *acceptance) checkGeneratedValues() (state.Reason, bool) {
	var found []string
	for _, p := range a.in.Bundle.Problems {
		if p.Rule == manifest.RuleGeneratedLost && a.revision.Rendered(p.Stack) != nil && a.checkStackOwner(p.Stack).ID == "" {
			found = append(found, "in stack "+p.Stack+", "+p.Message)
		}
	}
	return plan.Reasonf(manifest.RuleGeneratedLost, "%s", state.ListSome(found)), len(found) > 0
}
