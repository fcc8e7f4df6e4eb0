package workflow

import (
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// This file offers the rules of a move to a failover, which changes the same records without a final copy.

// GroupOf returns a volume and all that must stay with it.
func GroupOf(v *state.View, vol state.Volume) volumes.Group { return groupOf(v, vol) }

// ServicesOf returns the sorted keys of the services that use a volume.
func ServicesOf(v *state.View, g volumes.Group) []string {
	return state.Keys(specsOf(v, asMove(g, "")))
}

// DestinationsOf returns the other nodes, those with the fewest volumes first.
func DestinationsOf(v *state.View, g volumes.Group) []string { return destinations(v, g[0].Node, "") }

// CheckDestination returns why a node cannot take the volumes, or "".
func CheckDestination(v *state.View, g volumes.Group, to string) string {
	return checkDestination(v, asMove(g, to))
}

// CheckTakeover is CheckDestination, and also checks that the tasks would fit.
func CheckTakeover(v *state.View, g volumes.Group, now plan.Now, to string) string {
	return checkTakeover(v, now, g, to)
}

// Reassign returns the changes that make the copy on another node authoritative.
func Reassign(v *state.View, g volumes.Group, to string) state.Item {
	return append(reassignVolumes(v, asMove(g, to)), expectData(v, g.On(to))...)
}

// HoldsOf returns, by stack, the holds that stop the users of the volumes. That of the given stack also locks them.
func HoldsOf(v *state.View, g volumes.Group, stack string) map[string]state.Hold {
	op := asMove(g, "")
	op.Stack = stack
	return holdsOf(v, op)
}
