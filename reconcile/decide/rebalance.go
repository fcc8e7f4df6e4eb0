package decide

import (
	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file spreads tasks more evenly, for services that opt in.
//
// A plan moves at most one task, of a fully healthy service, in the order of its update policy. The
// spread is measured as it will be after all moves in progress. Each move must close a gap of at
// least two tasks, so rebalancing terminates. Exclusive tasks and tasks with local data never move, and
// neither does the only task of a stop-first service.

// maxRebalance bounds the tasks that move at once, over all services.
const maxRebalance = 3

// projectedBoard is the scheduler state after all replacements in progress have finished.
type projectedBoard struct {
	*schedule.Board
	newest map[string]slotPosition // of each slot
	moving int                     // slots with a move in progress
}

// slotPosition is where the newest task of a slot is.
type slotPosition struct {
	node, service string
	gen           int
	spec          *manifest.Service
}

func slotKey(t state.Task) string { return state.SlotKey(t.Key(), t.Slot) }

// projection returns the projected board of the view, without the current plan's changes.
func (ix *Index) projection() *projectedBoard {
	if ix.projected != nil {
		return ix.projected
	}
	ix.projected = &projectedBoard{
		Board:  schedule.NewBoard(ix.nodes.All(), schedule.Options{}),
		newest: map[string]slotPosition{},
	}
	last := ""
	for _, t := range ix.v.Tasks.All() {
		slot := slotKey(t.Value)
		// tasks of service api.1 can sort between those of api
		if _, counted := ix.projected.newest[slot]; slot != last && !counted {
			ix.projected.count(ix, ix.v, slot, 1)
		}
		last = slot
	}
	return ix.projected
}

// count adds or subtracts a slot as it is in v.
func (e *projectedBoard) count(ix *Index, v *state.View, slot string, by int) {
	var newest slotPosition
	tasks, moved := 0, false
	for _, t := range v.TasksIn(slot) {
		tasks++
		if spec := ix.spec(t.Value.Spec); spec != nil && t.Value.Desired != state.DesiredStop &&
			(newest.spec == nil || t.Value.Gen >= newest.gen) {
			newest = slotPosition{t.Value.Node, t.Value.Key(), t.Value.Gen, spec}
			moved = t.Value.Why.ID == plan.ReasonRebalanced
		}
	}
	if moved && tasks > 1 {
		e.moving += by
	}
	switch {
	case newest.spec == nil:
	case by > 0:
		e.newest[slot] = newest
		e.Take(newest.node, newest.service, newest.spec)
	default:
		delete(e.newest, slot)
		e.Release(newest.node, newest.service, newest.spec)
	}
}

// rebalance moves one task of a settled service if that improves the spread.
func (s *serviceRun) rebalance(svc *state.Service, target *manifest.Service, slots []rollout.Slot) state.Item {
	immovable := target.Exclusive || target.Job() || target.IsGlobal()
	unsettled := svc.Step != state.StepDone || svc.Bad != "" || svc.Reason.ID != ""
	if !target.Placement.Rebalance || immovable || unsettled || deployment.PolicyDenial(&s.next).ID != "" {
		return nil
	}
	first := s.startsFirst(target)
	if !first && len(slots) == 1 { // an even spread is not worth an outage
		return nil
	}
	for _, slot := range slots {
		if slot.Extra || slot.Away || len(slot.Tasks) != 1 {
			return nil
		}
		t := slot.Tasks[0]
		notReady := t.Done.IsZero() || t.Desired != state.DesiredRun || !t.Report.Ready()
		if !t.Current || notReady || s.displaced[t.ID] != "" {
			return nil
		}
	}
	if s.createdTask { // the projection lacks this plan's new task
		return nil
	}
	even := s.ix.projection()
	if even.moving >= maxRebalance {
		return nil
	}
	even.Try()
	defer even.Undo()
	asked := map[string]bool{}
	for _, slot := range slots {
		t := slot.Tasks[0]
		spec, ok := s.spec(t.Spec)
		n := s.node(t.Node)
		nodeInactive := n == nil || n.Availability != schedule.Active
		if !ok || slot.Held != nil || nodeInactive || asked[t.Node] || s.homeNode(target, slot.Number) != "" {
			continue
		}
		asked[t.Node] = true
		held := schedule.Held{Node: t.Node, Spec: spec}
		ask := schedule.Ask{
			Service: s.key, Spec: target, Platforms: s.ix.platforms(svc.Target), Claimed: s.claimedNodes(target),
		}
		to := even.Better(ask, held)
		if to == "" {
			continue
		}
		ask.Node = to
		if !first {
			ask.Instead = []schedule.Held{held}
		}
		if s.board().Place(ask).Node == "" {
			continue // no room at the moment
		}
		if !s.mayLeaveFor(target, slot.Number, to) {
			continue
		}
		why := plan.Reasonf(plan.ReasonRebalanced, "replaces %s: moving to %s from %s spreads the tasks more evenly",
			t.ID, s.v.NodeName(to), s.v.NodeName(t.Node))
		if item, none := s.assignTask(svc, target, rollout.Move{
			Verb:  rollout.Make,
			Slot:  slot.Number,
			Ready: !first,
			Why:   why,
		}, to); none.ID == "" {
			return item
		}
	}
	return nil
}
