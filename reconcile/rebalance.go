package reconcile

import (
	"fmt"

	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/schedule"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file moves running tasks of services that ask for it to where they are spread more evenly, as after a node joined or came back.
//
// A plan moves one task at most, where nothing is missing, in the order of its service's update policy, and over all services few move at once. What counts is how the tasks
// would be spread once all that is under way has ended. A move improves that by two at least, so that moving comes to an end. Nothing moves that has local data or is exclusive.

// ReasonRebalanced is given when a task moves for a more even spread.
const ReasonRebalanced = "task.rebalanced"

// maxRebalance bounds the tasks that move at once, over all services.
const maxRebalance = 3

// evenBoard is the nodes with the tasks that will be on them once those that are replaced have left.
type evenBoard struct {
	*schedule.Board
	newest map[string]stand // of each slot
	moving int              // slots that have a task besides the one that was moved
}

// stand is where the newest task of a slot is.
type stand struct {
	node, service string
	gen           int
	spec          *manifest.Service
}

func slotKey(t state.Task) string { return state.SlotKey(t.Key(), t.Slot) }

// evened is the board of what the view says, without what a plan does.
func (ix *Index) evened() *evenBoard {
	if ix.even != nil {
		return ix.even
	}
	ix.even = &evenBoard{Board: schedule.NewBoard(ix.nodes(), schedule.Options{}), newest: map[string]stand{}}
	last := ""
	for _, t := range ix.v.Tasks.All() {
		slot := slotKey(t.Value)
		if _, counted := ix.even.newest[slot]; slot != last && !counted { // tasks of api.1 may come between those of a slot of api
			ix.even.count(ix, ix.v, slot, 1)
		}
		last = slot
	}
	return ix.even
}

// count counts a slot, as it is in a view.
func (e *evenBoard) count(ix *Index, v *state.View, slot string, by int) {
	var newest stand
	tasks, moved := 0, false
	for _, t := range v.TasksIn(slot) {
		tasks++
		if spec := ix.spec(t.Value.Spec); spec != nil && t.Value.Desired != state.DesiredStop && (newest.spec == nil || t.Value.Gen >= newest.gen) {
			newest, moved = stand{t.Value.Node, t.Value.Key(), t.Value.Gen, spec}, t.Value.Why.ID == ReasonRebalanced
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

// rebalance moves one task of a service that is as it should be, if that is worth it.
func (s *stackRun) rebalance(name string, svc *state.Service, target *manifest.Service, slots []rollout.Slot) state.Item {
	if !target.Placement.Rebalance || target.Exclusive || target.Job() || everywhere(target) || svc.Step != state.StepDone || svc.Bad != "" || svc.Reason.ID != "" || s.dry != nil ||
		s.denied().ID != "" {
		return nil
	}
	for _, slot := range slots {
		if slot.Extra || slot.Away || len(slot.Tasks) != 1 {
			return nil
		}
		if t := slot.Tasks[0]; !t.Current || t.Done.IsZero() || t.Desired != state.DesiredRun || !t.Report.Ready() || s.displaced[t.ID] != "" {
			return nil
		}
	}
	if s.seated { // the next plan sees how that is spread
		return nil
	}
	even := s.index().evened()
	if even.moving >= maxRebalance {
		return nil
	}
	even.Try()
	defer even.Undo()
	asked := map[string]bool{}
	for _, slot := range slots {
		t := slot.Tasks[0]
		spec, ok := s.spec(t.Spec)
		if n := s.node(t.Node); !ok || slot.Held != nil || n == nil || n.Availability != schedule.Active || asked[t.Node] || s.home(target, slot.Number) != "" {
			continue
		}
		asked[t.Node] = true
		held := schedule.Held{Node: t.Node, Spec: spec}
		to := even.Better(schedule.Ask{Service: s.key, Spec: target, Platforms: s.index().platforms(svc.Target)}, held)
		if to == "" {
			continue
		}
		ask := schedule.Ask{Service: s.key, Spec: target, Platforms: s.index().platforms(svc.Target), Node: to}
		first := s.startsFirst(target)
		if !first {
			ask.Instead = []schedule.Held{held}
		}
		if s.board().Place(ask).Node == "" {
			continue // there is no room today
		}
		why := state.Reason{ID: ReasonRebalanced, Message: fmt.Sprintf("replaces %s: moving to %s from %s spreads the tasks more evenly", t.ID, nodeName(s.v, to), nodeName(s.v, t.Node))}
		if item, none := s.seat(name, svc, target, rollout.Move{Verb: rollout.Make, Slot: slot.Number, Ready: !first, Why: why}, to); none.ID == "" {
			return item
		}
	}
	return nil
}
