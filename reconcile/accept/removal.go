package accept

import (
	"reflect"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides what a revision does to the stacks that it no longer contains.

const submoduleRule = manifest.RuleTree + "submodule"

// submoduleStacks holds the directory of each stack that gitops.yaml listed inside a submodule. It
// distinguishes a removed entry from a stack whose directory became a submodule.
const submoduleStacks = state.Records[string]("submodule-stacks")

func init() { state.Declare(submoduleStacks) }

func isInSubmodule(dir string, p manifest.Problem) bool {
	return p.Rule == submoduleRule && strings.HasPrefix(dir+"/", p.File+"/")
}

// isEntryRemoved reports whether a stack that the bundle lacks is missing from the submodule of p
// because gitops.yaml no longer lists it.
func isEntryRemoved(v *state.View, b *manifest.Bundle, s *state.Stack, p manifest.Problem) bool {
	if listed, _ := submoduleStacks.Get(v, s.Name); listed.Value != s.Dir || !isInSubmodule(s.Dir, p) {
		return false
	}
	// An entry whose files cannot be read is named after its path, so it may be this stack.
	return !slices.ContainsFunc(b.Found, func(f manifest.FoundStack) bool {
		isRendering := func(r manifest.Stack) bool { return r.Name == f.Name }
		e := v.Stacks.Ref(f.Name)
		ranElsewhere := e != nil && e.Value.Applied != nil && e.Value.Dir == f.Dir && !isInSubmodule(f.Dir, p)
		return !ranElsewhere && !slices.ContainsFunc(b.Stacks, isRendering)
	})
}

// recordSubmoduleStacks updates [submoduleStacks]. It changes nothing for a known stack that fails.
func (a *acceptance) recordSubmoduleStacks() {
	submodules := slices.DeleteFunc(slices.Clone(a.in.Bundle.Problems), func(p manifest.Problem) bool {
		return p.Rule != submoduleRule
	})
	listed := map[string]string{}
	for _, f := range a.in.Bundle.Found {
		holdsStack := func(p manifest.Problem) bool { return isInSubmodule(f.Dir, p) }
		if slices.ContainsFunc(submodules, holdsStack) && a.isLocated(f.Name) {
			listed[f.Name] = f.Dir
		}
	}
	for name, e := range submoduleStacks.All(a.v) {
		isObsolete := !a.v.Stacks.Has(name) || (a.revision.Rendered(name) != nil && a.isLocated(name))
		if dir, ok := listed[name]; !ok && isObsolete {
			a.plan.Items = append(a.plan.Items, state.Item{submoduleStacks.Delete(name, e.Version)})
		} else if dir == e.Value {
			delete(listed, name)
		}
	}
	for _, name := range state.Keys(listed) {
		a.plan.Items = append(a.plan.Items, state.Item{submoduleStacks.Set(name, listed[name])})
	}
}

// isLocated reports whether the revision determines where a stack is: this source may own it, and
// it renders or is new.
func (a *acceptance) isLocated(name string) bool {
	return a.checkStackOwner(name).ID == "" && (a.revision.Rendered(name) != nil || !a.v.Stacks.Has(name))
}

// prunableStacks returns the unlisted stacks that may be pruned now. A revision that cannot be read as a
// whole removes nothing.
func (a *acceptance) prunableStacks() []string {
	if a.in.Unsigned != nil || a.revisionError() != nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(a.revision.UnlistedStacks()), func(name string) bool {
		s := a.v.Stacks.Ref(name).Value
		return a.isPruneOff(s) || len(a.successors(s)) > 0
	})
}

// successors lists the stacks that cannot be deployed and may be old under a new name.
func (a *acceptance) successors(old state.Stack) []string {
	return a.revision.BlockedSuccessors(&old, a.src.Accepted, func(name string) bool { return a.in.Reviews[name].Deny })
}

// prune records what happens to each unlisted stack. Decide stops the tasks. The changes go first in
// the plan, so that a renamed stack is never in the log before its old name is marked.
func (a *acceptance) prune() {
	var items []state.Item
	for _, name := range a.revision.UnlistedStacks() {
		e := a.v.Stacks.Ref(name)
		next := e.Value
		next.Successors = nil
		endApproval(&next)
		var step plan.Step
		switch _, prunable := slices.BinarySearch(a.gone, name); {
		case len(a.holds[name]) > 0:
			a.markHeld(&next)
			a.tie(&e.Value, &next)
			a.reportHolds(&e.Value, &next, plan.CausePrune)
		case prunable:
			step = a.markRemoved(&next)
		default:
			step = a.markRetained(&next, a.successors(e.Value))
		}
		next.Unlisted = true
		if !next.Removing && isSameRemoval(e.Value.Wanted, next.Wanted) {
			next.Wanted, step = e.Value.Wanted, plan.Step{}
		}
		if !reflect.DeepEqual(&next, &e.Value) {
			items = append(items, state.Item{state.Put(name, e.Version, next)})
		}
		if step.Action != "" {
			a.addStep(step.Action, plan.CausePrune, name, step.Reason)
		}
	}
	a.plan.Items = append(items, a.plan.Items...)
}

// isSameRemoval reports whether a later revision changes nothing about a pending removal.
func isSameRemoval(old, next state.Wanted) bool {
	return (old.Removal() && next.Removal()) || sameWanted(old, next)
}

// markHeld keeps an unlisted stack until a user approves what becomes of its services.
func (a *acceptance) markHeld(s *state.Stack) {
	s.Wanted = state.Wanted{Revision: a.in.Bundle.Revision, Decision: state.DecisionAccepted}
	a.applyHolds(s.Name, &s.Wanted)
	for _, h := range a.holds[s.Name] { // the removal must also wait if one of them breaks
		for _, name := range h.stacks {
			if other, _ := a.v.Stacks.Get(name); other.Value.Applied == nil && !slices.Contains(s.Successors, name) {
				s.Successors = append(s.Successors, name)
			}
		}
	}
}

// markRetained keeps an unlisted stack, because pruning is off or it may have been renamed.
func (a *acceptance) markRetained(s *state.Stack, successors []string) plan.Step {
	if a.isPruneOff(*s) {
		isPending := s.Wanted.Removal() || s.Wanted.IsHeld() || change.AwaitsSuccessor(s.Wanted)
		if isPending && s.Applied != nil {
			s.Wanted = state.Wanted{
				Revision: s.Applied.Revision,
				Release:  s.Applied.Release,
				Decision: state.DecisionAccepted,
			}
		}
		return plan.Step{}
	}
	why := plan.Reasonf(catalog.PruneWaiting, "%s is no longer in Git but keeps running: it may have been renamed to %s, "+
		"which cannot be deployed", s.Name, state.ListSome(successors)).Advise("fix or remove that stack")
	s.Wanted = state.Wanted{
		Revision: a.in.Bundle.Revision,
		Decision: state.DecisionBlocked,
		Reasons:  []state.Reason{why},
	}
	s.Successors = successors
	return plan.Step{Action: plan.ActWait, Reason: why}
}

// markRemoved starts the removal of a stack, unless policy, a suspension or a gate delays it.
func (a *acceptance) markRemoved(s *state.Stack) plan.Step {
	rev := a.in.Bundle.Revision
	if deployment.WentBack(*s) {
		s.Pinned = nil
	}
	if review := a.in.Reviews[s.Name]; review.Deny {
		s.Wanted = state.Wanted{Revision: rev}
		review.applyTo(&s.Wanted)
		return plan.Step{Action: plan.ActBlock, Reason: s.Wanted.Reasons[0]}
	}
	why := plan.Reasonf(catalog.ReasonPrune, "removed from Git in %s", rev)
	if rev.Commit == "" { // a plan of uncommitted files
		why.Message = "no longer in the directory"
	}
	pending := state.Wanted{Revision: rev, Decision: state.DecisionAccepted, Reasons: []state.Reason{why}}
	old := *s
	s.Wanted = pending
	a.tie(&old, s)
	switch held := deployment.FreezeReason(*s, nil); {
	case s.Applied == nil:
	case held != nil:
		return plan.Step{Action: plan.ActWait, Reason: *held}
	case lookup.Release(a.v, s.Applied).Stack.Gated() && !a.isApproved():
		return plan.Step{} // Decide reports what the gate waits for
	case s.Ties != nil && len(s.Ties.Awaits) > 0:
		s.Ties = change.MergeTies(s.Ties, nil)
		s.Ties.IsReady = true
		return plan.Step{Action: plan.ActRemove, Reason: why} // Decide does that after those stacks
	}
	if !old.Wanted.IsHeld() {
		s.Wanted = old.Wanted
	}
	s.Ties = nil
	s.Removing, s.WithVolumes = true, a.prunesVolumes(*s)
	return plan.Step{Action: plan.ActRemove, Reason: why}
}

// prunesVolumes reports whether a removed stack's volumes are deleted with it.
func (a *acceptance) prunesVolumes(s state.Stack) bool {
	return s.Applied != nil && volumes.ArePruned(*lookup.Release(a.v, s.Applied), a.in.Bundle.Settings.PruneVolumes)
}

func (a *acceptance) isPruneOff(s state.Stack) bool {
	if s.Applied == nil { // a new stack that was only held leaves nothing to keep
		return a.in.Bundle.Settings.PruneOff && !s.Wanted.IsHeld()
	}
	return a.in.Bundle.Settings.PruneOff || lookup.Release(a.v, s.Applied).Stack.PruneOff
}

// withUnreadableStacks adds the stacks whose directory exists but cannot be read, such as a
// submodule or a case collision. They are still in Git, so they fail instead of being pruned.
func withUnreadableStacks(v *state.View, in Intake) *manifest.Bundle {
	out := *in.Bundle
	for _, p := range in.Bundle.Problems {
		if !strings.HasPrefix(p.Rule, manifest.RuleTree) {
			continue
		}
		for name, e := range v.Stacks.All() {
			s := e.Value
			elsewhere := s.Dir != p.File && !strings.HasPrefix(s.Dir, p.File+"/")
			if s.Source != in.Source || s.Removing || elsewhere {
				continue
			}
			isFound := slices.ContainsFunc(out.Found, func(f manifest.FoundStack) bool { return f.Name == name })
			if isFound || isEntryRemoved(v, in.Bundle, &s, p) {
				continue
			}
			p.Stack, p.Severity = name, manifest.Error
			out.Found = append(slices.Clip(out.Found), manifest.FoundStack{Name: name, Dir: s.Dir, Node: s.Node})
			out.Problems = append(slices.Clip(out.Problems), p)
		}
	}
	return &out
}
