package cluster

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/data/volumeops"
	"github.com/gitopsd/gitopsd/cluster/data/workflow"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (n *Node) undoNotes(ctx context.Context, b *manifest.Bundle, steps []plan.Step) []string {
	return volumeops.UndoNotes(ctx, n.Host(), b, steps)
}

// warnOfNewerData says nothing while a rollback with data has stopped the stack.
func warnOfNewerData(v *state.View, stack string, to state.Applied) string {
	for _, e := range state.Holds.Below(v, stack+"/") {
		if e.Value.SkipHooks {
			return ""
		}
	}
	return workflow.WarnOfNewerData(v, stack, to)
}
