package compat

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// AdaptBundle applies the shims that consider a whole bundle. [AdaptStack] must follow for each stack. It does not
// modify b.
func AdaptBundle(v *state.View, b *manifest.Bundle) *manifest.Bundle {
	return EditStacks(keepUnfetchedFiles(v, b), func(next *manifest.Stack) []manifest.Problem {
		deferOverlays(v, b, next)
		deferLifetimes(v, b, next)
		notices := deferLateKeys(v, next, b.FormerMounts[next.Name])
		notices = append(notices, keepOlderKeysDormant(v, next, b.FormerMounts[next.Name])...)
		notices = append(notices, keepDefaultPorts(v, next)...)
		deferNames(v, next)
		return notices
	})
}

// EditStacks returns a bundle with the stacks that edit has changed, and with their notices. It does not modify b. edit
// gets a shallow copy of each stack.
func EditStacks(b *manifest.Bundle, edit func(next *manifest.Stack) (notices []manifest.Problem)) *manifest.Bundle {
	out := *b
	out.Stacks = slices.Clone(b.Stacks)
	var notices []manifest.Problem
	for i := range out.Stacks {
		notices = append(notices, edit(&out.Stacks[i])...)
	}
	if len(notices) > 0 {
		out.Problems = slices.Concat(b.Problems, notices)
		manifest.SortProblems(out.Problems)
		out.Problems = slices.Compact(out.Problems)
	}
	return &out
}

// Deployed is what the cluster has of a stack.
type Deployed struct {
	Stack   manifest.Stack // empty unless IsKnown
	IsKnown bool
	// MayBeOld is set if the stack is known, and an earlier release may have rendered it.
	MayBeOld bool
	Problems []manifest.Problem // reported with the wanted release
}

// FindDeployed returns the wanted release of a stack, or else the applied one. The wanted release comes first, because
// a stack that was rolled back must not be retried.
func FindDeployed(v *state.View, name string) *Deployed {
	e, _ := v.Stacks.Get(name)
	out := &Deployed{Problems: e.Value.Wanted.Problems}
	out.Stack, out.IsKnown = v.Rendered(e.Value.Wanted.Release)
	if !out.IsKnown && e.Value.Applied != nil {
		out.Stack, out.IsKnown = v.Rendered(e.Value.Applied.Release)
	}
	out.Stack = out.Stack.AsInGit()
	out.MayBeOld = out.IsKnown && !e.Value.AsRendered
	return out
}

// MayAdapt reports whether [AdaptStack] can have any effect on a stack.
func MayAdapt(next *manifest.Stack, former []manifest.FormerMount) bool {
	return len(former) > 0 || slices.ContainsFunc(next.Services, hasMarks) || slices.ContainsFunc(next.Services, shipsLogs)
}

// AdaptStack applies the shims for former mounts, log sinks and sensitive marks, and returns their notices. It replaces
// next.Services instead of modifying its elements.
func AdaptStack(next *manifest.Stack, deployed *Deployed, former []manifest.FormerMount) []manifest.Problem {
	var notices []manifest.Problem
	if deployed.MayBeOld && len(former) > 0 {
		notices = keepFormerMounts(next, &deployed.Stack, former)
	}
	notices = append(notices, deferLogSinks(next, &deployed.Stack, deployed.Problems)...)
	deferMarks(next, deployed)
	return notices
}

func hasMarks(s manifest.Service) bool { return len(s.Sensitive) > 0 }

// deferMarks removes the sensitive marks from a stack that was deployed without them until it changes.
func deferMarks(next *manifest.Stack, deployed *Deployed) {
	predatesMarks := deployed.MayBeOld && !slices.ContainsFunc(deployed.Stack.Services, hasMarks)
	if !slices.ContainsFunc(next.Services, hasMarks) || !predatesMarks {
		return
	}
	unmarked := *next
	unmarked.Services = slices.Clone(next.Services)
	for i := range unmarked.Services {
		unmarked.Services[i].Sensitive = nil
	}
	if manifest.Hash(&unmarked) == manifest.Hash(&deployed.Stack) {
		*next = unmarked
	}
}
