package volumes

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Group is a set of volumes that must be on one node.
type Group []state.Volume

// On returns the same volumes on another node.
func (g Group) On(node string) Group { return OnNode(g, node) }

// Outermost returns the volumes that no other of them contains.
func (g Group) Outermost() []state.Volume { return Part{Volumes: g}.Outermost() }

// Overlaps reports whether two groups have data in common, regardless of the node.
// Overlaps reports whether two volumes have data in common, regardless of the node.
func (g Group) Overlaps(other Group) bool {
	return slices.ContainsFunc(g, func(a state.Volume) bool {
		return slices.ContainsFunc(other, func(b state.Volume) bool { return Overlaps(a, b) })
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

// ReplacedBy returns the ID of a restore or move of some of the data that has begun and is undecided, or "".
func (g Group) ReplacedBy(v *state.View) string { return g.findOperation(v, (*Operation).isReplacing) }

// AwaitsUndo reports whether the node of the group may still have to put back the data from before a failed restore.
func (g Group) AwaitsUndo(v *state.View) bool {
	return g.findOperation(v, func(op *Operation) bool {
		return op.Kind == Restore && op.Error != "" && op.Phase == Cleaning && slices.Contains(op.PendingNodes(v), g[0].Node)
	}) != ""
}

// findOperation returns the ID of a matching operation on some of the data, or "".
func (g Group) findOperation(v *state.View, matches func(*Operation) bool) string {
	for id, e := range Operations.All(v) {
		if op := &e.Value; matches(op) && g.Overlaps(op.Volumes()) {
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
		if op.Kind == Restore && op.IsDecided() && op.Error == "" && op.HeldAt.After(last) && g.Overlaps(op.Volumes()) {
			last = op.HeldAt
		}
	}
	return last
}

// Overlaps reports whether one of two volumes contains the other.
func Overlaps(a, b state.Volume) bool {
	return ContainsVolume(a, b) || ContainsVolume(b, a)
}

// OnNode returns the same volumes on another node.
func OnNode(volumes []state.Volume, node string) []state.Volume {
	volumes = slices.Clone(volumes)
	for i := range volumes {
		volumes[i].Node = node
	}
	return volumes
}
