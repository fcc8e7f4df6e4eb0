package worker

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/converge"
)

// This file lets exclusive tasks run only while they hold a lease. The keeper kills them when it expires, because this
// agent may hang or be dead.

// cgroup returns the absolute cgroup path of a container.
func (w *Worker) cgroup(container string) string { return w.cfg.CgroupParent + "/" + container }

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
			if err := w.cfg.Leases.Guard(c.Task, map[string]string{c.ID: w.cgroup(c.ID)}); err != nil {
				w.log.Debug("failed to guard a running exclusive task", "task", c.Task, "err", err)
			}
		case c.Phase == converge.Exited:
			c.Fenced = w.cfg.Leases.Killed(c.ID)
		}
	}
}

// keeperStartTimeout is how long a start waits for the keeper that enforces leases. It runs only while the node has an
// exclusive task, so the first one has to wait for it.
const keeperStartTimeout = 5 * time.Second

// guardContainers guards all containers of the task. They must not be started if it fails.
func (j *job) guardContainers(ctx context.Context) error {
	if j.cfg.Leases == nil {
		return errors.New("leases are not enabled on this agent")
	}
	groups := map[string]string{}
	for _, c := range j.task.Spec.Containers {
		id := containerID(j.task.ID, c.Name, j.task.Spec.Name, j.action.Attempt)
		groups[id] = j.cgroup(id)
	}
	tick := time.NewTicker(keeperStartTimeout / 100)
	defer tick.Stop()
	limit := time.After(keeperStartTimeout)
	for {
		err := j.cfg.Leases.Guard(j.task.ID, groups)
		if err == nil {
			return nil
		}
		err = fmt.Errorf("lease is not active: %w", err)
		if j.cfg.Leases.Left(j.task.ID) <= 0 {
			return err
		}
		select {
		case <-tick.C:
		case <-limit:
			return err
		case <-ctx.Done():
			return err
		}
	}
}
