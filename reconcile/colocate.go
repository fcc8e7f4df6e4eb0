package reconcile

import (
	"fmt"

	"github.com/gitopsd/gitopsd/reconcile/schedule"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// colocate restricts a task to the node of the service whose namespaces or volumes it uses. It
// returns why the task has to wait, or "".
func (s *serviceRun) colocate(ask *schedule.Ask) string {
	joined := ask.Spec.JoinedService()
	if joined == "" || ask.Home != "" || ask.Node != "" {
		return ""
	}
	var best state.Task // the newest task of the lowest slot
	for _, e := range s.v.TasksOf(state.ServiceKey(s.name, joined)) {
		t := &e.Value
		isBetter := t.Slot < best.Slot || (t.Slot == best.Slot && t.Gen > best.Gen)
		if t.Desired != state.DesiredStop && (best.Node == "" || isBetter) {
			best = *t
		}
	}
	if ask.Node = best.Node; ask.Node == "" && s.dry == nil {
		return fmt.Sprintf("waiting for a task of %s, whose namespaces or volumes it shares", joined)
	}
	return ""
}
