package decide

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file lets the node of a listed stack finish an update or a backup by itself. The entry that stops a task also
// authorizes its successor, because the node may not get another one: the stopped task may even carry its link.

// mayAuthorize reports whether the node of a task can tell by itself when a successor with a spec may start.
func (s *serviceRun) mayAuthorize(node string, spec *manifest.Service) bool {
	isListed := s.release.Stack.Node != "" && s.release.Stack.Node == s.v.NodeName(node)
	needsLeader := spec.Exclusive || spec.Job() || spec.Stateful || spec.Placement.Preempt
	if !isListed || needsLeader {
		return false
	}
	for _, e := range s.v.TasksOf(s.key) {
		if e.Value.Node != node || s.v.ServiceSpec(e.Value.Spec).Exclusive {
			return false
		}
	}
	return true
}

// authorizeSuccessors appends a change for each prepared task that only waits for the stop of its predecessors. Those
// stops are in the log or in item.
func (s *serviceRun) authorizeSuccessors(
	svc *state.Service, target *manifest.Service, slots []rollout.Slot, moves []rollout.Move, item state.Item,
) state.Item {
	if s.release.Stack.Node == "" || s.dataBlockers[s.service].ID != "" {
		return item
	}
	isWritten := func(id string) bool {
		return slices.ContainsFunc(item, func(c state.Change) bool { return c.Table == "tasks" && c.Key == id })
	}
	stays := func(t rollout.Task) bool {
		isStop := func(m rollout.Move) bool { return m.Verb == rollout.Stop && m.Task == t.ID }
		return t.Desired != state.DesiredStop && !(slices.ContainsFunc(moves, isStop) && isWritten(t.ID))
	}
	for _, slot := range slots {
		last := len(slot.Tasks) - 1
		if last < 1 || slot.Extra || slot.Behind != nil || slices.ContainsFunc(slot.Tasks[:last], stays) {
			continue
		}
		t := slot.Tasks[last]
		isPrepared := t.Current && t.Desired == state.DesiredReady && t.Report.Phase == state.PhaseCreated
		neverStarts := t.Why.ID == images.ReasonResolving
		if !isPrepared || neverStarts || t.IsAuthorized || isWritten(t.ID) || !s.mayAuthorize(t.Node, target) {
			continue
		}
		isHandover := t.TakesOver || len(s.outgoingTasks()) > 0 && len(s.blockingTasks(t.Task, svc, target)) > 0
		if _, problem := migration.FindMovedImageData(s.v, &s.next, s.key, svc); !isHandover && problem == "" {
			t.IsAuthorized = true
			item = append(item, state.Put(t.ID, t.Version, t.Task))
		}
	}
	return item
}

// isBackupOfAbsentNode reports whether only a backup would stop a task of a listed stack, whose node is gone. That node
// gets no successor, so the stop waits for its return.
func (s *serviceRun) isBackupOfAbsentNode(t *state.Task, holds []state.Hold) bool {
	hasOtherCause := slices.ContainsFunc(holds, func(h state.Hold) bool { return h.Backup == "" && h.Stops(*t) })
	node, _ := s.v.Nodes.Get(t.Node)
	return s.release.Stack.Node != "" && node.Value.Gone != nil && !hasOtherCause
}

// successorAfterBackup returns the changes that create the successor of a task that the holds stop, if they are those of
// one backup.
func (s *serviceRun) successorAfterBackup(svc *state.Service, old *state.Task, holds []state.Hold) state.Item {
	holds = slices.DeleteFunc(slices.Clone(holds), func(h state.Hold) bool { return !h.Stops(*old) })
	spec := s.v.ServiceSpec(old.Spec)
	mayRun := old.Desired == state.DesiredRun || old.IsAuthorized
	if len(holds) != 1 || holds[0].Backup == "" || !mayRun || !s.mayAuthorize(old.Node, spec) {
		return nil
	}
	of := *svc
	of.Target = old.Spec
	of.Revision = old.Revision
	s.declarations = s.stackOf(s.service, old.Spec)
	s.run.Backup = holds[0].Backup
	why := plan.Reasonf(catalog.TaskMissing, "follows %s after the backup", old.ID)
	item, _ := s.assignTask(&of, spec, rollout.Move{Slot: old.Slot, Ready: true, Why: why}, old.Node) // or else after the hold
	if of.Gen > svc.Gen && !slices.Contains(svc.Withheld, old.Gen) {
		s.unchangedGens = append(s.unchangedGens, of.Gen)
	}
	svc.Gen = of.Gen
	return item
}

// recordOwnStarts appends the changes for the authorized tasks that their node has started, and reports whether there are
// any. The rollout sees them in the next plan.
func (s *serviceRun) recordOwnStarts(item *state.Item) (found bool) {
	for id, e := range s.v.TasksOf(s.key) {
		if !e.Value.IsAuthorized || e.Value.Desired != state.DesiredReady || !converge.HasBegun(*lookup.Report(s.v, id)) {
			continue
		}
		t := e.Value
		t.Desired = state.DesiredRun
		t.Made = s.now.Log // its deadline starts now
		*item = append(*item, state.Put(id, e.Version, t))
		s.addStep(plan.TaskStep(plan.ActStart, causeOf(t.Why), &t, t.Why))
		found = true
	}
	return found
}
