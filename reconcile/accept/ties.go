package accept

import (
	"reflect"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file records which stacks of a revision depend on each other.

// findTies computes the ties of the revision. A dry run has none, because it lists all removals at once.
func (a *acceptance) findTies() {
	if a.in.approved {
		return
	}
	in := change.TieInput{
		IsChanged: func(name string) bool { return a.isChanged(name) || a.isDeployedAgain(name) },
		IsDenied:  func(name string) bool { return a.in.Reviews[name].Deny },
	}
	// The others must also wait if a stack stays only because its successor cannot be deployed.
	in.Removed = slices.DeleteFunc(slices.Clone(a.revision.UnlistedStacks()), func(name string) bool {
		return a.isPruneOff(a.v.Stacks.Ref(name).Value)
	})
	a.ties = a.revision.Ties(in)
	for _, name := range in.Removed {
		if _, isGone := slices.BinarySearch(a.gone, name); !isGone {
			delete(a.ties, name)
		}
	}
}

// writtenStacks returns the stacks that the plan changes so far. It can write each only once.
func (a *acceptance) writtenStacks() map[string]bool {
	written := map[string]bool{}
	for _, item := range a.plan.Items {
		for _, c := range item {
			if c.Table == "stacks" {
				written[c.Key] = true
			}
		}
	}
	return written
}

// isChanged reports whether the revision changes what Git wants of a stack that it contains.
func (a *acceptance) isChanged(name string) bool {
	old, _ := a.v.Stacks.Get(name)
	spec := a.revision.Rendered(name)
	switch {
	case a.in.Unchanged[name]:
		return false
	case spec == nil:
		return old.Value.Wanted.Decision != state.DecisionFailed
	}
	return old.Value.Unlisted || manifest.Hash(ReleaseOf(spec)) != old.Value.Wanted.Release
}

// tie sets the ties of a stack whose wanted state has been updated. A new version starts over, but still awaits the
// stacks that an earlier commit changed, for as long as it gives something up. It follows those of an unfinished one.
func (a *acceptance) tie(old, next *state.Stack) {
	found, givesUp := a.ties[next.Name]
	delete(a.ties, next.Name)
	isSameVersion := next.Wanted.Release == old.Wanted.Release && next.Wanted.Removal() == old.Wanted.Removal()
	switch {
	case a.in.approved:
		next.Ties = nil
	case isSameVersion || next.Wanted.Decision == state.DecisionFailed:
		next.Ties = change.MergeTies(old.Ties, found)
	case givesUp && old.Ties != nil && !old.Ties.IsReleased:
		next.Ties = change.MergeTies(found, &state.Ties{Awaits: old.Ties.Awaits})
	default:
		next.Ties = change.MergeTies(found, nil)
	}
	isUnfinished := old.Ties != nil && !old.Ties.IsReleased && old.Outcome.Kind == "" && old.Pinned == nil
	isRevert := old.Stable != nil && old.Stable.Release == next.Wanted.Release
	if !a.in.approved && isUnfinished && !isRevert && !next.Wanted.Removal() { // it builds on the version that it replaces
		next.Ties = change.MergeTies(next.Ties, &state.Ties{Follows: old.Ties.Follows, Takes: old.Ties.Takes})
	}
	if !a.in.approved && !isSameVersion && change.IsKeeping(old) && !next.Wanted.Removal() {
		next.Ties = change.MergeTies(next.Ties, &state.Ties{Keeps: old.Ties.Keeps}) // the new version may take them back
	}
}

// tieOtherStacks adds ties to the stacks that the revision leaves as they are.
func (a *acceptance) tieOtherStacks() {
	if len(a.ties) == 0 {
		return
	}
	written := a.writtenStacks()
	for _, name := range state.Keys(a.ties) {
		e := a.v.Stacks.Ref(name)
		if e == nil || e.Value.Source != a.in.Source || written[name] {
			continue
		}
		next := e.Value
		next.Ties = change.MergeTies(e.Value.Ties, a.ties[name])
		if !reflect.DeepEqual(next.Ties, e.Value.Ties) {
			a.plan.Items = append(a.plan.Items, state.Item{state.Put(name, e.Version, next)})
		}
	}
}
