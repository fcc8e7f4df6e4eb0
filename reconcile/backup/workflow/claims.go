package workflow

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// This file connects the operations with the conflict table.

func init() {
	volumes.DeclareClaims(claims)
	volumes.DeclareSnapshots(string(histories), hasSnapshot)
	decide.DeclareRollbackPlanner(describeRollback)
}

// hasSnapshot reports whether a backup of a service has succeeded.
func hasSnapshot(v *state.View, service string) bool {
	e, _ := histories.Get(v, service)
	for _, result := range e.Value.Results {
		if result.Snapshot != "" {
			return true
		}
	}
	return false
}

// actions has no verification, because that reads only snapshots.
var actions = map[Kind]volumes.VolumeAction{
	Backup: volumes.VolumeBackup, Restore: volumes.VolumeRestore, Move: volumes.VolumeMove,
}

// claims returns a claim for each operation that has begun and is undecided, except on its lost nodes.
func claims(v *state.View) (all []volumes.Claim) {
	for id, e := range Operations.All(v) {
		op := &e.Value
		if actions[op.Kind] == "" || op.Phase == Queued || op.IsDecided() {
			continue
		}
		c := volumes.Claim{Action: actions[op.Kind], ID: id}
		for _, node := range op.Nodes() {
			if r, _ := op.ReportOf(v, node); op.isUndoing() && r.Error != "" {
				c.IsStuck = true
			}
		}
		isLost := func(vol state.Volume) bool { return !IsReachable(v, vol.Node) }
		if c.Volumes = slices.DeleteFunc(op.copies(), isLost); len(c.Volumes) > 0 {
			c.Volumes = append(c.Volumes, op.Lost...)
			all = append(all, c)
		}
	}
	return all
}

// copies returns the volumes of the operation, and those that a move creates.
func (op *Operation) copies() []state.Volume {
	if op.To == "" {
		return op.volumes()
	}
	return append(op.volumes(), onNode(op.volumes(), op.To)...)
}

// conflict returns the claim that a queued operation waits for, or nil.
func (op *Operation) conflict(v *state.View) *volumes.Claim {
	return volumes.FindConflict(v, actions[op.Kind], op.ID, append(op.copies(), op.Lost...)...)
}
