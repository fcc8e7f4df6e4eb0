package workflow

import (
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file handles the data of a lost node that returns after a recovery. It has writes that exist nowhere else, so
// the node sets it aside as the old data of that recovery.

func (op *Operation) lostNode() string { return op.Lost[0].Node }

// withLostNode returns the nodes of the operation, and the lost one if it is a recovery.
func (op *Operation) withLostNode() []string {
	if len(op.Lost) == 0 {
		return op.Nodes()
	}
	return append(op.Nodes(), op.lostNode())
}

func (op *Operation) canRetire(v *state.View) bool {
	return op.Unretired && IsReachable(v, op.lostNode())
}

// LostPart returns the directories that gitopsd manages for a recovery's volumes on the lost node.
func (op *Operation) LostPart() Part {
	part := op.Parts[0]
	part.Node, part.InPlace = op.lostNode(), false
	part.Volumes = slices.DeleteFunc(slices.Clone(op.Lost), func(vol state.Volume) bool {
		return vol.Kind == manifest.MountBind || slices.ContainsFunc(op.Parts, func(p Part) bool {
			return p.HostPaths[vol.Name] != "" || p.InPlace && Group(p.Volumes).Overlaps(Group{vol})
		})
	})
	return part
}

// IsLostDataInUse reports whether the lost node still has a task on its data, or a failed restore to undo.
func (op *Operation) IsLostDataInUse(v *state.View) bool {
	for _, key := range Group(op.Lost).On(op.Parts[0].Node).Services(v) {
		for id, e := range v.TasksOf(key) {
			r, _ := v.Reports.Get(id)
			if e.Value.Node == op.lostNode() && e.Value.Desired == state.DesiredStop && r.Value.Phase != state.PhaseGone {
				return true
			}
		}
	}
	return Group(op.Lost).AwaitsUndo(v) || volumes.FindConflict(v, volumes.VolumeRemove, op.ID, op.Lost...) != nil
}

// noteRetired takes the result of the lost node. After an error, its data may be anywhere.
func (op *Operation) noteRetired(v *state.View, warning string) {
	r, _ := op.ReportOf(v, op.lostNode())
	op.Unretired, op.Retired = false, r.Done && (warning != "" || !r.Snapshots[0].ReplacesNothing)
	op.OldData = op.OldData || op.Retired
}

func retiredNotices(v *state.View) (notices []api.Notice) {
	for id, e := range Operations.All(v) {
		op := &e.Value
		if !op.Retired || !op.OldData || op.Phase != Done || !v.Nodes.Has(op.lostNode()) {
			continue
		}
		n := api.Notice{Action: "copy what you need from there, then run `gitopsctl volume discard " + id + "`"}
		n.Reason = state.Reason{ID: catalog.VolumeOldData, Message: fmt.Sprintf("%s is back with the writes to %s that restore %s "+
			"gave up; they are in .gitopsd/%[3]s-*/old next to its volumes", nodeName(v, op.lostNode()), op.Lost[0].Name, id)}
		if op.Warning != "" {
			n.Message += " (" + op.Warning + ")"
		}
		if v.Stacks.Ref(op.Stack) != nil { // old data outlives its stack
			n.Stack = op.Stack
		}
		notices = append(notices, n)
	}
	return notices
}
