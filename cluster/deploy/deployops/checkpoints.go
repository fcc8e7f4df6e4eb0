package deployops

import (
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// warnOfNewerData says nothing while a rollback with data has stopped the stack.
func warnOfNewerData(v *state.View, stack string, to state.Applied) string {
	for _, e := range state.Holds.Below(v, stack+"/") {
		if e.Value.SkipHooks {
			return ""
		}
	}
	return workflow.WarnOfNewerData(v, stack, to)
}
