package worker

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
)

// stopContainers stops the task's containers in reverse start order.
func (j *job) stopContainers(ctx context.Context, ids []string) error {
	var errs []error
	for _, c := range slices.Backward(j.task.Spec.StartOrder()) {
		id := containerID(j.task.ID, c.Name, j.task.Spec.Name, j.action.Attempt)
		for _, have := range ids {
			if have != id {
				continue
			}
			j.preStop(ctx, c, id)
			sig := c.StopSignal
			if sig == "" {
				sig = j.images[c.Name].Config.StopSignal
			}
			errs = append(errs, j.cfg.Runtime.Stop(ctx, id, sig, j.task.Spec.StopGrace.Std()))
		}
	}
	return errors.Join(errs...)
}

// remove stops and removes the task. The loop has already taken it out of DNS and published ports.
func (j *job) remove(ctx context.Context) error {
	if err := j.stopContainers(ctx, j.action.Containers); err != nil {
		return fmt.Errorf("stop: %w", err)
	}
	if err := j.forEach(j.action.Containers, func(id string) error { return j.cfg.Runtime.Remove(ctx, id) }); err != nil {
		return fmt.Errorf("remove: %w", err)
	}
	if j.task.Spec.NetworkMode != "host" {
		if err := j.cfg.Network.Detach(ctx, j.task.ID); err != nil {
			return fmt.Errorf("detach networks: %w", err)
		}
	}
	j.removeUnneededLayers(ctx, j.layerDir(&j.task.Task), j.task.ID)
	if err := j.settleCheckouts(ctx, false); err != nil { // the next start or sweep tries again
		j.log.Warn("failed to update written repository files", "task", j.task.ID, "err", err)
	}
	return j.removeFiles(ctx)
}

// reap removes the remains of a task that is not assigned to this node.
func (j *job) reap(ctx context.Context) error {
	j.task.ID = j.action.Task
	err := j.forEach(j.action.Containers, func(id string) error { return j.cfg.Runtime.Remove(ctx, id) })
	if err == nil && j.task.ID != "" {
		err = j.removeFiles(ctx)
	}
	return errors.Join(err, j.cfg.Network.Detach(ctx, j.task.ID))
}

func (j *job) removeFiles(ctx context.Context) error {
	j.releasePluginMounts(ctx)
	UnmountShm(j.cfg.RunDir, j.task.ID)
	return errors.Join(os.RemoveAll(j.taskDir()), os.RemoveAll(j.secretDir()), os.RemoveAll(j.contentDir()))
}
