package decide

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file makes a drain or a rebalance wait for the ports of each task that it moves.

// awaitedPorts returns [state.Task.AwaitedPorts] for a new task. A port that another replica lacks may belong to a role,
// such as that of a leader, and is left out.
func (s *serviceRun) awaitedPorts(m rollout.Move) (ports []string) {
	if m.Why.ID != plan.ReasonDisplaced && m.Why.ID != plan.ReasonRebalanced || s.v.Format < state.ReplacementsFormat {
		return nil
	}
	var replicas [][]string
	for id, e := range s.v.TasksOf(s.key) {
		r := lookup.Report(s.v, id)
		switch {
		case e.Value.Desired != state.DesiredRun || !r.Ready() || r.Sockets == nil || e.Value.Done.IsZero():
		case e.Value.Slot == m.Slot:
			ports = r.Sockets.Open
		case len(r.Sockets.Open) > 0:
			replicas = append(replicas, r.Sockets.Open)
		}
	}
	isOfRole := func(port string) bool {
		return slices.ContainsFunc(replicas, func(open []string) bool { return !slices.Contains(open, port) })
	}
	return append([]string(nil), slices.DeleteFunc(slices.Clone(ports), isOfRole)...)
}

// findStalledMove returns why no further task of a service moves: the ports of a replacement are still closed at its deadline.
func (s *serviceRun) findStalledMove(svc *state.Service, target *manifest.Service, slots []rollout.Slot) state.Reason {
	for _, slot := range slots {
		for i := range slot.Tasks {
			t := &slot.Tasks[i]
			awaitsTurn := t.Desired == state.DesiredReady && t.Report.Phase == state.PhaseCreated
			port := answers.FindAwaitedPort(&t.Task, &t.Report, svc)
			if port == "" || awaitsTurn || s.displaced[t.ID] != "" || !s.hasReached(t.Made.Add(target.Update.Deadline.Std())) {
				continue
			}
			why := plan.Reasonf(catalog.TaskMoveStalled, "%s does not listen on %s after its move to %s, so no further task moves",
				t.ID, port, s.v.NodeName(t.Node))
			return plan.OfTask(t.ID, why).Advise("see `gitopsctl logs %s`, and run `gitopsctl restart %s` once it can start", t.ID, s.key)
		}
	}
	return state.Reason{}
}

// reportStalledMove gives a service without a rollout that reason, and takes it away again.
func (s *serviceDraft) reportStalledMove() {
	svc := s.svc
	why := s.findStalledMove(svc, s.target, s.slots)
	switch {
	case why.ID != "" && svc.Step == state.StepDone:
		svc.Reason = why
	case svc.Reason.ID == catalog.TaskMoveStalled:
		svc.Reason = state.Reason{}
		svc.Reason = s.rollbackReason(*svc)
	}
}
