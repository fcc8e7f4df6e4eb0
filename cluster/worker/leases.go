package worker

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/service/converge"
)

// This file lets exclusive tasks run only while they hold a lease. The keeper kills them when it expires, because this
// agent may hang or be dead.

// leaseChanges returns a channel that is closed when a task may start that could not before, or nil without leases.
func (w *Worker) leaseChanges() <-chan struct{} {
	if w.cfg.Leases == nil {
		return nil
	}
	return w.cfg.Leases.Changed()
}

// applyLeases gives the exclusive tasks their leases, and marks the containers that were killed. It guards the running
// ones again, because an earlier agent may have lost that record.
func (w *Worker) applyLeases(assigned []converge.Assignment, now time.Time) {
	if w.cfg.Leases == nil {
		return
	}
	if err := w.cfg.Leases.Keep(func(id string) bool { _, exists := w.containersByID[id]; return exists }); err != nil {
		w.log.Error("failed to remove old leases", "err", err)
	}
	exclusive := map[string]bool{}
	for i := range assigned {
		if a := &assigned[i]; a.Spec.Exclusive {
			exclusive[a.ID] = true
			a.Lease = now.Add(w.cfg.Leases.Left(a.ID))
		}
	}
	for i := range w.containers {
		c := &w.containers[i]
		switch {
		case !exclusive[c.Task]:
		case c.Phase == converge.Running || c.Phase == converge.Paused:
			if err := w.cfg.Leases.Guard(c.Task, map[string]string{c.ID: w.host.Cgroup(c.ID)}); err != nil {
				w.log.Debug("failed to guard a running exclusive task", "task", c.Task, "err", err)
			}
		case c.Phase == converge.Exited:
			c.Fenced = w.cfg.Leases.Killed(c.ID)
		}
	}
}
