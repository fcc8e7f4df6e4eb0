package workflow

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file offers the rules of a move to a failover, which changes the same records without a final copy.

// Group is a set of volumes that must be on one node.
type Group []state.Volume

// GroupOf returns a volume and all that must stay with it.
func GroupOf(v *state.View, vol state.Volume) Group { return groupOf(v, vol) }

// On returns the same volumes on another node.
func (g Group) On(node string) Group { return onNode(g, node) }

// Outermost returns the volumes that no other of them contains.
func (g Group) Outermost() []state.Volume { return Part{Volumes: g}.Outermost() }

// Overlaps reports whether two groups have data in common, regardless of the node.
func (g Group) Overlaps(other Group) bool {
	return slices.ContainsFunc(g, func(a state.Volume) bool {
		return slices.ContainsFunc(other, func(b state.Volume) bool { return overlaps(a, b) })
	})
}

// Tasks returns the sorted IDs of the remaining tasks that mount a volume.
func (g Group) Tasks(v *state.View) (ids []string) {
	for _, vol := range g {
		if e := v.Volumes.Ref(Key(vol)); e != nil {
			for _, t := range data.TasksUsing(v, e.Value) {
				ids = append(ids, t.ID)
			}
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// Services returns the sorted keys of the services that use a volume.
func (g Group) Services(v *state.View) []string { return state.Keys(asMove(g, "").specs(v)) }

// Destinations returns the other nodes, those with the fewest volumes first.
func (g Group) Destinations(v *state.View) []string { return destinations(v, g[0].Node, "") }

// CheckDestination returns why a node cannot take the volumes, or "".
func (g Group) CheckDestination(v *state.View, to string) string {
	return checkDestination(v, asMove(g, to))
}

// CheckTakeover is CheckDestination, and also checks that the tasks would fit.
func (g Group) CheckTakeover(v *state.View, now plan.Now, to string) string {
	return checkTakeover(v, now, g, to)
}

// Reassign returns the changes that make the copy on another node authoritative.
func (g Group) Reassign(v *state.View, to string) state.Item {
	return append(reassignVolumes(v, asMove(g, to)), expectData(v, g.On(to))...)
}

// Holds returns, by stack, the holds that stop the users of the volumes. That of the given stack also locks them.
func (g Group) Holds(v *state.View, stack string) map[string]state.Hold {
	op := asMove(g, "")
	op.Stack = stack
	return holdsOf(v, op)
}

// ReplacedBy returns the ID of a restore or move of some of the data that has begun and is undecided, or "".
func (g Group) ReplacedBy(v *state.View) string { return g.findOperation(v, (*Operation).isReplacing) }

// AwaitsUndo reports whether the node of the group may still have to put back the data from before a failed restore.
func (g Group) AwaitsUndo(v *state.View) bool {
	return g.findOperation(v, func(op *Operation) bool {
		return op.Kind == Restore && op.Error != "" && op.Phase == Cleaning && slices.Contains(op.pending(v), g[0].Node)
	}) != ""
}

func (op *Operation) isReplacing() bool {
	return (op.Kind == Restore || op.Kind == Move) && op.Phase != Queued && !op.IsDecided()
}

// findOperation returns the ID of a matching operation on some of the data, or "".
func (g Group) findOperation(v *state.View, matches func(*Operation) bool) string {
	for id, e := range Operations.All(v) {
		if op := &e.Value; matches(op) && g.Overlaps(op.volumes()) {
			return id
		}
	}
	return ""
}

// LastRestore returns the log time at which the last successful restore of some of the data stopped its users. It is
// zero if no such operation is on record.
func (g Group) LastRestore(v *state.View) (last time.Time) {
	for _, e := range Operations.All(v) {
		op := &e.Value
		if op.Kind == Restore && op.IsDecided() && op.Error == "" && op.HeldAt.After(last) && g.Overlaps(op.volumes()) {
			last = op.HeldAt
		}
	}
	return last
}
