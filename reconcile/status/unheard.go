package status

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// DiscountNodes corrects a status for nodes that send no heartbeats, but are not declared gone. Their tasks may still
// run, so they count neither as ready nor as failed.
func (s *StackStatus) DiscountNodes(ids []string) {
	for i := 0; i < len(s.Services) && len(ids) > 0; i++ {
		if s.Services[i].discountNodes(ids) {
			s.Health = worse(s.Health, Progressing)
			s.Ready = false
		}
	}
}

// discountNodes reports whether the service had a ready task on one of the nodes.
func (s *ServiceStatus) discountNodes(ids []string) (hasChanged bool) {
	readySlots := map[int]bool{}
	for i := range s.Tasks {
		t := &s.Tasks[i]
		switch {
		case t.Desired != state.DesiredRun || !t.Report.Ready():
		case t.Report.Running() && s.Schedule == nil && slices.Contains(ids, t.Node):
			t.Report.Health = state.HealthUnknown
			t.Report.Reason = plan.Reasonf(catalog.TaskNodeGone, "state unknown: %s sends no heartbeats", t.NodeName)
			s.Reason = cmp.Or(s.Reason, plan.OfService(s.Name, t.Report.Reason))
			hasChanged = true
		default:
			readySlots[t.Slot] = true
		}
	}
	if hasChanged {
		s.Ready = min(s.Ready, len(readySlots))
		s.worsen(Progressing)
	}
	return hasChanged
}

// unheardNodes returns the nodes of a stack's tasks that the leader has marked as unheard.
func unheardNodes(v *state.View, s *StackStatus) (ids []string) {
	for i := range s.Services {
		for j := range s.Services[i].Tasks {
			if id := s.Services[i].Tasks[j].Node; nodes.IsUnheard(v, id) {
				ids = append(ids, id)
			}
		}
	}
	return ids
}
