package taskrun

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Cgroup returns the absolute cgroup path of a container.
func (h *Host) Cgroup(container string) string { return h.cfg.CgroupParent + "/" + container }

// keeperStartTimeout is how long a start waits for the keeper that enforces leases. It runs only while the node has an
// exclusive task, so the first one has to wait for it.
const keeperStartTimeout = 5 * time.Second

// guardContainers guards all containers of the task. They must not be started if it fails.
func (j *Job) guardContainers(ctx context.Context) error {
	if j.cfg.Leases == nil {
		return errors.New("leases are not enabled on this agent")
	}
	groups := map[string]string{}
	for _, c := range j.Task.Spec.Containers {
		id := ContainerID(j.Task.ID, c.Name, j.Task.Spec.Name, j.Action.Attempt)
		groups[id] = j.Cgroup(id)
	}
	tick := time.NewTicker(keeperStartTimeout / 100)
	defer tick.Stop()
	limit := time.After(keeperStartTimeout)
	for {
		err := j.cfg.Leases.Guard(j.Task.ID, groups)
		if err == nil {
			return nil
		}
		err = fmt.Errorf("lease is not active: %w", err)
		if j.cfg.Leases.Left(j.Task.ID) <= 0 {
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
