package workflow

import (
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// findFormerPath returns the path at which the service's data is no longer mounted, but which it still writes to on
// the part's node, or "".
func findFormerPath(v *state.View, stack string, part volumes.Part) string {
	for _, paths := range state.FormerPaths.OnNode(part.Node).All(v) {
		for id, e := range v.TasksOf(state.ServiceKey(stack, part.Service)) {
			if path := paths.Value[id]; path != "" && (part.Slot == 0 || e.Value.Slot == part.Slot) {
				return path
			}
		}
	}
	return ""
}

// ExpectsFiles reports whether a backup of a part is suspect without a file. The default policy also covers directories
// that are always empty.
func ExpectsFiles(v *state.View, stack string, part volumes.Part) bool {
	last := LastResult(v, stack, part)
	return !part.Policy.Default || last.Bytes > 0 || last.Suspect != ""
}
