package rollout

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
)

// This file keeps a slow or unavailable registry from failing a rollout.

// silentPullLimit is how long a pull may report no progress, as while it waits for other pulls or unpacks a layer.
// A download that stalls is reported by its node much sooner.
const silentPullLimit = time.Hour

// IsPulling reports whether a task that has never been ready is downloading an image, or waiting for its registry.
func (t *Task) IsPulling() bool {
	id := t.Report.Reason.ID
	return (id == catalog.ImagePulling || id == catalog.ImageRegistry) && t.Done.IsZero() && !t.Report.HasEnded()
}

// awaitsImage reports whether a task is exempt from its progress deadline, because its image has not arrived. If the
// registry is unavailable at that deadline, the rollout pauses until it is back.
func (m *machine) awaitsImage(t *Task) bool {
	if !t.IsPulling() || !mayAwaitImages(&m.in) {
		return false
	}
	if t.Report.Reason.ID == catalog.ImageRegistry {
		if m.isOverdue(t) {
			m.blocked = t.blame(catalog.ImageRegistry, " is waiting for its registry, and continues by itself: ").Quote(t.Report.Reason)
		}
		return true
	}
	return m.isBefore(t.Since.Add(silentPullLimit))
}

// mayAwaitImages reports whether waiting does no harm: the service is up, or a rollback could not bring it up.
func mayAwaitImages(in *Input) bool {
	keepsRunning := func(t *Task) bool { return t.IsRenewalPending(&t.Report) }
	isUp := func(s Slot) bool { return anyServing(s.Tasks) || findTask(s.Tasks, keepsRunning) != nil }
	return !in.CanRollBack || slices.ContainsFunc(in.Slots, isUp)
}

// awaitsRegistry reports whether a new task of the slot cannot get its image now.
func awaitsRegistry(slot Slot) bool {
	cur, _ := splitCurrent(slot.Tasks)
	return cur != nil && cur.IsPulling() && cur.Report.Reason.ID == catalog.ImageRegistry
}
