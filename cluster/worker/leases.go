package worker

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/converge"
)

// This file has exclusive tasks run only while they have a lease. Who kills them when it is over is not this agent: it may hang, or be dead.

// cgroup is the control group of a container, as an absolute path.
func (w *Worker) cgroup(container string) string { return w.cfg.CgroupParent + "/" + container }

// leased gives a channel that is closed when a task may start that could not before; nil where none ever may.
func (w *Worker) leased() <-chan struct{} {
	if w.cfg.Leases == nil {
		return nil
	}
	return w.cfg.Leases.Changed()
}

// guard gives the exclusive ones of the tasks their leases, learns which of their containers were killed, and makes sure that those that run are guarded: an earlier agent
// may have lost the record of that.
func (w *Worker) guard(assigned []converge.Assignment, now time.Time) {
	if w.cfg.Leases == nil {
		return
	}
	if err := w.cfg.Leases.Keep(func(id string) bool { _, there := w.runtime[id]; return there }); err != nil {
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

// keeperTime is how long a start waits for who kills exclusive tasks: that runs only where there is one, so the first of a node finds nobody yet.
const keeperTime = 5 * time.Second

// guarded has all containers of the task guarded, and says why they may not be started.
func (j *job) guarded(ctx context.Context) error {
	if j.cfg.Leases == nil {
		return errors.New("leases are not enabled on this agent")
	}
	groups := map[string]string{}
	for _, c := range j.task.Spec.Containers {
		id := containerID(j.task.ID, c.Name, j.task.Spec.Name, j.action.Attempt)
		groups[id] = j.cgroup(id)
	}
	tick := time.NewTicker(keeperTime / 100)
	defer tick.Stop()
	limit := time.After(keeperTime)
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
