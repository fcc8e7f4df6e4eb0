package volumes

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// claimedActions has no verification, because that reads only snapshots.
var claimedActions = map[OperationKind]VolumeAction{
	Backup: VolumeBackup, Restore: VolumeRestore, Move: VolumeMove,
}

// operationClaims returns a claim for each operation that has begun and is undecided, except on its lost nodes.
func operationClaims(v *state.View) (all []Claim) {
	for id, e := range Operations.All(v) {
		op := &e.Value
		if claimedActions[op.Kind] == "" || op.Phase == Queued || op.IsDecided() || op.IsUploadingLive() {
			continue
		}
		c := Claim{Action: claimedActions[op.Kind], ID: id}
		for _, node := range op.Nodes() {
			if r, _ := op.ReportOf(v, node); op.IsUndoing() && r.Error != "" {
				c.IsStuck = true
			}
		}
		isLost := func(vol state.Volume) bool { return !IsReachable(v, vol.Node) }
		if c.Volumes = slices.DeleteFunc(op.Copies(), isLost); len(c.Volumes) > 0 {
			c.Volumes = append(c.Volumes, op.Lost...)
			all = append(all, c)
		}
	}
	return all
}

// Copies returns the volumes of the operation, and those that a move creates.
func (op *Operation) Copies() []state.Volume {
	if op.To == "" {
		return op.Volumes()
	}
	return append(op.Volumes(), OnNode(op.Volumes(), op.To)...)
}

// FindConflict returns the claim that a queued operation waits for, or nil.
func (op *Operation) FindConflict(v *state.View) *Claim {
	return FindConflict(v, claimedActions[op.Kind], op.ID, append(op.Copies(), op.Lost...)...)
}
