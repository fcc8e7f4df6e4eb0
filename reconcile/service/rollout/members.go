package rollout

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps an update from costing a set its quorum: members that are down count toward its parallelism.

// UpdatesOneMember reports whether a service has several members, of which only one may be down during an update.
func UpdatesOneMember(s *manifest.Service) bool {
	return s.HasMembers() && s.Replicas > 1 && (s.Stateful || s.Update.Parallelism == 1)
}

// lastMemberFirst orders the slots of a set whose members start together. Empty slots keep their order.
func lastMemberFirst(waiting []Slot) []Slot {
	var empty, filled []Slot
	for _, slot := range waiting {
		if replacementRank(slot) == 0 {
			empty = append(empty, slot)
		} else {
			filled = append(filled, slot)
		}
	}
	slices.Reverse(filled)
	return append(empty, filled...)
}

// lostMembers counts the members that wait for a lost node.
func lostMembers(in *Input) (n int) {
	for _, slot := range in.Slots {
		if slot.Away && !slot.Extra && in.Target.HasMembers() {
			n++
		}
	}
	return n
}

// awaitsLostMember reports whether a slot must keep serving, because the members on lost nodes and the busy ones use up
// the parallelism. If the lost ones alone do, the rollout pauses until they are back.
func (m *machine) awaitsLostMember(slot Slot, busy int) bool {
	lost := lostMembers(&m.in)
	limit := m.policy.Parallelism
	if lost == 0 || limit == 0 || lost+busy < limit || !mayServe(slot.Tasks) {
		return false
	}
	if lost >= limit && m.in.Away.ID != catalog.TaskLeaseAwaited { // a lease expires within seconds
		m.blocked = m.in.Away
	}
	return true
}

// unreadyMember returns a member that has served and no longer does, as after the return of its node, or nil. It
// ignores the failures that the rollout has chosen to continue after.
func unreadyMember(in *Input) *Task {
	if !UpdatesOneMember(&in.Target) {
		return nil
	}
	hasRelapsed := func(t *Task) bool {
		return t.Desired == state.DesiredRun && !t.Done.IsZero() && !slices.Contains(in.Service.Failed, t.ID)
	}
	for _, slot := range in.Slots {
		if t := findTask(slot.Tasks, hasRelapsed); t != nil && !slot.Extra && !slot.Away && !anyServing(slot.Tasks) {
			return t
		}
	}
	return nil
}

// awaitsUnreadyMember reports whether a prepared task waits for such a member. It pauses the rollout at its deadline.
func (m *machine) awaitsUnreadyMember(cur *Task) bool {
	down := unreadyMember(&m.in)
	if down == nil || m.in.Dry {
		return m.in.HasStaleMember
	}
	if m.isOverdue(cur) {
		m.blocked = cur.blame(catalog.RolloutDisruption, " cannot start: the old task keeps serving while "+down.ID+" is not ready")
	}
	return true
}
