package change

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Departure says how far a service has left Git. Its methods are the filters; none is true for a service that stays.
type Departure struct {
	isDropped       bool // the applied release of its stack lacks it
	isPruneOff      bool
	isStackUnlisted bool // the accepted revision lacks its stack
	isStackRemoving bool // its removal has begun, or waits only for its ties
}

// DepartureOf returns the departure of a service. applied is the applied release of its stack, or nil.
func DepartureOf(stack *state.Stack, applied *state.Release, service string) Departure {
	if applied == nil {
		return Departure{isStackRemoving: stack.Removing}
	}
	isRemovalPending := stack.Wanted.Release == "" && stack.Wanted.Decision != state.DecisionFailed
	return Departure{
		isDropped:       applied.Services[service] == "",
		isPruneOff:      applied.Stack.PruneOff,
		isStackUnlisted: stack.Removing || stack.Unlisted || isRemovalPending,
		isStackRemoving: stack.Removing || IsKept(stack),
	}
}

// IsDropped reports whether the applied release lacks the service, even if pruning is off.
func (d Departure) IsDropped() bool { return d.isDropped }

// AwaitsPruning reports whether the service is removed once the rest of its stack has deployed.
func (d Departure) AwaitsPruning() bool { return d.isDropped && !d.isPruneOff }

// WillBeRemoved reports whether the service is removed without a user's action, alone or with its stack.
func (d Departure) WillBeRemoved() bool { return d.isStackRemoving || d.AwaitsPruning() }

// YieldsPorts reports whether another service with the same host port takes precedence, even if pruning is off.
func (d Departure) YieldsPorts() bool { return d.isStackRemoving || d.isDropped }

// HasLeftGit reports whether Git lacks the service or its stack, even if it is kept.
func (d Departure) HasLeftGit() bool { return d.isDropped || d.isStackUnlisted }

// isRetained reports whether a service that has left Git runs until a user acts.
func (d Departure) isRetained() bool {
	return !d.isStackRemoving && (d.isStackUnlisted || d.isPruneOff)
}

// Dropped returns the sorted services of a release that the next version of its stack lacks. next is nil if there is
// no such version.
func Dropped(applied *state.Release, next *manifest.Stack) []string {
	isKept := func(name string) bool { return next != nil && next.Service(name) != nil }
	return slices.DeleteFunc(applied.Names(), isKept)
}
