package decide

import (
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// isBackAfterStop reports whether a task has been ready since its service was stopped. A task outlives a stop on its own
// node, so having been ready once is not enough.
func isBackAfterStop(v *state.View, t *state.Task) bool {
	r := lookup.Report(v, t.ID)
	wasInterrupted := r.Reason.ID == state.LocalStop{}.Reason().ID || r.Ended.ID == catalog.TaskRestart
	return !t.Done.IsZero() && (r.Ready() || !wasInterrupted)
}
