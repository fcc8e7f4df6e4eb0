package workflow

import (
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// This file handles a failed restore whose node is lost before it has put the previous data back.
//
// Such a restore is stranded. It has ended for its caller, and a failover or a recovery may take its volumes. It keeps
// its phase and its holds on the lost node, so that no task starts on half-restored data if that node returns.

// isUndoing reports whether the operation has failed, and may have changed the data.
func (op *Operation) isUndoing() bool { return op.Phase == Aborting || op.Phase == Reverting }

// strandedOn returns the unreachable nodes on which the operation has to be undone.
func (op *Operation) strandedOn(v *state.View) []string {
	if !op.isUndoing() {
		return nil
	}
	return slices.DeleteFunc(op.Nodes(), func(node string) bool {
		r, _ := op.ReportOf(v, node)
		return r.Done || IsReachable(v, node) || v.Nodes.Ref(node) == nil
	})
}

// isBeingRecovered reports whether a recovery is taking the volumes of a failed restore. It returns them if it fails.
func (op *Operation) isBeingRecovered(v *state.View) bool {
	if !op.isUndoing() {
		return false
	}
	for id, e := range Operations.All(v) {
		if id != op.ID && !e.Value.IsDecided() && e.Value.Phase != Queued &&
			volumes.SharesCopy(e.Value.Lost, op.volumes()) {
			return true
		}
	}
	return false
}

// releasesClients reports whether a failed restore has no data left that the services of its stack could reach.
func (op *Operation) releasesClients(v *state.View) bool {
	return len(op.strandedOn(v)) == len(op.Nodes()) || op.isBeingRecovered(v)
}

func strandedNotices(v *state.View) (notices []api.Notice) {
	for _, e := range Operations.All(v) {
		op := &e.Value
		for _, node := range op.strandedOn(v) {
			message := fmt.Sprintf("the %s failed, and the services that use the data stay stopped until %s "+
				"has put the previous data back", op.Summary(v), nodeName(v, node))
			notices = append(notices, api.Notice{
				Stack: op.Stack, Reason: state.Reason{ID: catalog.VolumeRestoreStranded, Message: message}, Severity: api.SeverityCritical,
				Action: fmt.Sprintf("bring %s back, run `gitopsctl failover` if there is a standby copy, or run "+
					"`gitopsctl volume restore %s --node-lost`", nodeName(v, node), op.Stack),
			})
		}
	}
	return notices
}
