package decide

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps the slots that the autoscaler wants, but that find no room, out of a rollout. They take no turn and
// fail no update. The disruption budget counts only those that have had a task.

// splitRoomless returns the slots of the rollout, and the numbers of the others. It does not modify slots.
func (s *serviceRun) splitRoomless(
	svc *state.Service, target *manifest.Service, slots []rollout.Slot,
) (rest []rollout.Slot, roomless []int) {
	if target.Autoscale == nil || svc.Step == state.StepDone {
		return slots, nil
	}
	wanted := rollout.WantedReplicas(s.v, svc, target)
	isAdded := func(slot rollout.Slot) bool {
		return isEmptySlot(slot) && slot.Number > max(target.Autoscale.Min, 1) && slot.Number <= wanted
	}
	if !slices.ContainsFunc(slots, isAdded) || s.lackOfRoom(svc, target).ID == "" {
		return slots, nil
	}
	for _, slot := range slots {
		if isAdded(slot) {
			roomless = append(roomless, slot.Number)
		} else {
			rest = append(rest, slot)
		}
	}
	return rest, roomless
}

// lackOfRoom returns why no further task of the target fits, or the zero reason.
func (s *serviceRun) lackOfRoom(svc *state.Service, target *manifest.Service) state.Reason {
	place := s.board().Place(schedule.Ask{
		Service: s.key, Spec: target, Platforms: s.ix.platforms(svc.Target), Handovers: s.otherHandovers(0),
	})
	if place.Node != "" {
		return state.Reason{}
	}
	return s.refusalReason(place)
}

// excuseRoomless keeps the slots without room from failing the rollout, after its moves may have used the last room. The
// service still reports them, so that operators and capacity hooks can add a node.
func (s *serviceRun) excuseRoomless(svc *state.Service, target *manifest.Service, slots []rollout.Slot, hidden []int) {
	if target.Autoscale == nil || !deployment.IsRollingOut(svc.Step) {
		return
	}
	_, roomless := s.splitRoomless(svc, target, slots)
	isFree := svc.Reason.ID == "" || plan.IsUnschedulable(svc.Reason)
	switch {
	case !isFree || len(s.unplacedSlots) > 0: // another reason says more
	case len(hidden) == 0:
		svc.Reason = state.Reason{}
	default:
		if why := s.lackOfRoom(svc, target); why.ID != "" {
			s.recordUnplaced(svc, hidden[0], why)
		}
	}
	for _, slot := range slices.Concat(roomless, hidden) {
		delete(s.unplacedSlots, slot)
	}
}

// recordPlaced remembers which slots have had a task, because one that a drain has emptied looks like one that never
// found room. Slots are filled in order, so one number is enough.
func (s *serviceDraft) recordPlaced() {
	isNeeded := s.target.Autoscale != nil && s.target.Disruption != manifest.Disruption{}
	placed := 0
	for _, slot := range s.withSuccessors {
		if !isNeeded || slot.Extra {
			break
		}
		if slot.Number <= max(s.svc.Placed, s.target.Autoscale.Min) || !isEmptySlot(slot) {
			placed = slot.Number
		}
	}
	s.svc.Placed = placed
}

func isEmptySlot(slot rollout.Slot) bool { return len(slot.Tasks) == 0 && !slot.Lost && !slot.Away }
