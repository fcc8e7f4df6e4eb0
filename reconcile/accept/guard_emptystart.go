package accept

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file checks whether a revision would start a service empty where it had data. That needs approval.

// checkEmptyStarts holds each stack in which a service would start empty, with the stack that has the service now.
func (a *acceptance) checkEmptyStarts() []hold {
	var deleted []string
	hasDeleted := false
	const format = "the revision would start a service without its data: %s"
	return a.holdEach(catalog.DataStartsEmpty, format, func(next *manifest.Stack, found *findings) {
		for _, start := range a.emptyStarts(next) {
			if a.isHeldAsRename(start.From, next.Name) { // that has a reason of its own
				continue
			}
			start.Found = a.in.Mounts[start.Change]
			if start.OnlyIfNewer && start.Found.NewerFile == "" {
				continue
			}
			if !hasDeleted {
				deleted, _ = a.lostVolumes(a.gone)
				hasDeleted = true
			}
			isCurrentCopy := start.Found.KeepsFiles && !start.Found.IsRunning
			isHarmless := isScratchOfJob(start.Data, next.Service(start.Service)) || isCurrentCopy
			if isHarmless && !slices.Contains(deleted, data.CopyKey(start.Data)) {
				continue
			}
			found.add(start.Describe(deleted), start.From)
		}
	})
}

// MountChanges lists what the nodes should look at before some stacks of a revision are accepted.
func MountChanges(v *state.View, b *manifest.Bundle, stacks []*manifest.Stack) (changes []data.MountChange) {
	a := newAcceptance(v, Intake{Source: b.Source, Bundle: b}, state.Source{})
	for _, stack := range stacks {
		for _, start := range a.emptyStarts(stack) {
			changes = append(changes, start.Change)
		}
		changes = append(changes, removedSeeds(v, stack)...)
		for _, edit := range changedWorkCopies(v, stack) {
			changes = append(changes, edit.change)
		}
	}
	return changes
}

// isScratchOfJob reports whether a volume is an anonymous one of a one-time job, as the database image of a migration
// declares. Its next run needs nothing from it.
func isScratchOfJob(vol state.Volume, spec *manifest.Service) bool {
	return vol.Kind == manifest.MountAnonymous && deployment.IsOneTimeJob(spec)
}

// checkGeneratedValues holds each stack in which rendering has found such a chart.
func (a *acceptance) checkGeneratedValues() []hold {
	return a.holdEach(manifest.RuleGeneratedLost, "%s", func(next *manifest.Stack, found *findings) {
		for _, p := range a.problems[next.Name] {
			if p.Rule == manifest.RuleGeneratedLost {
				found.add("in stack "+p.Stack+", "+p.Message, "")
			}
		}
	})
}

// emptyStarts compares the mounts of a stack's next version with the data of its applied one.
func (a *acceptance) emptyStarts(next *manifest.Stack) (out []data.EmptyStart) {
	for _, user := range data.UsersOf(next) {
		var inStack *manifest.Service
		for _, old := range a.revision.Predecessors(user) {
			if a.v.Volumes.Len()+len(old.Declarations.Volumes) > 0 {
				out = append(out, a.locator.NewlyAbandoned(&a.v.Stacks.Ref(old.Stack).Value, old, user)...)
			}
			if old.Stack == next.Name {
				inStack = old.Spec
			}
		}
		out = append(out, a.locator.Pruned(inStack, user)...)
	}
	return out
}

// checkUnknownData holds each stack that mounts such data in the first revision after a rebuild. The lost cluster may
// have deployed that revision, and its programs may have written there.
func (a *acceptance) checkUnknownData() []hold {
	const format = "the saved state is older than the data at %s, so that may start empty: " +
		"if a lost machine had data there, restore it after the approval"
	_, isFirst := state.Rebuilt.Get(a.v, a.in.Source)
	return a.holdEach(catalog.DataUnknown, format, func(next *manifest.Stack, found *findings) {
		isUnknown := func(why state.Reason) bool { return why.ID == catalog.DataUnknown }
		if !isFirst && !slices.ContainsFunc(lookup.Stack(a.v, next.Name).Wanted.Reasons, isUnknown) {
			return
		}
		var known []data.Mount
		applied := lookup.Applied(a.v, next.Name)
		for _, spec := range lookup.Specs(a.v, applied) {
			known = append(known, data.Mounts(&applied.Stack, spec, nil)...)
		}
		for i := range next.Services {
			for _, m := range data.Mounts(next, &next.Services[i], nil) {
				if !m.Remote && !slices.ContainsFunc(known, m.Overlaps) {
					found.add(m.Target+" in "+state.ServiceKey(next.Name, next.Services[i].Name), "")
				}
			}
		}
	})
}
