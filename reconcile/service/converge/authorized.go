package converge

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file decides which prepared tasks a node starts without a further log entry.

// LeaderlessDelay is how long a node waits for a leader before it abandons backups and trusts its own reports.
const LeaderlessDelay = 15 * time.Second

// Successors returns the authorized tasks whose predecessors are gone, and that no other hold stops. The node may treat
// each as desired to run, once it has abandoned its [state.Task.Backup].
func Successors(v *state.View, assigned []Assignment, containers []Container, memory func(task string) Memory) (due []*Assignment) {
	isGone := func(a *Assignment) bool {
		m := memory(a.ID)
		hasContainer := slices.ContainsFunc(containers, func(c Container) bool { return c.Task == a.ID })
		return a.Desired == state.DesiredStop && !hasContainer && !m.Busy && !m.Network
	}
	for i := range assigned {
		a := &assigned[i]
		if !a.IsAuthorized || a.Desired != state.DesiredReady {
			continue
		}
		isHeld := slices.ContainsFunc(lookup.Holds(v, a.Stack, a.Service), func(h state.Hold) bool {
			return h.Backup == "" && h.Stops(a.Task) // a backup reads nothing until an entry has stopped the task
		})
		hasPredecessor := slices.ContainsFunc(assigned, func(old Assignment) bool {
			return old.Key() == a.Key() && old.Slot == a.Slot && old.Gen < a.Gen && !IsOneOff(&old.Task) && !isGone(&old)
		})
		if !isHeld && !hasPredecessor {
			due = append(due, a)
		}
	}
	return due
}
