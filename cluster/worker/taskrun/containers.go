package taskrun

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

// Container returns the newest container of a task with the given name. "" selects the main one.
func (h *Host) Container(ctx context.Context, task, name string) (runtime.Container, error) {
	all, err := h.ListContainers(ctx)
	if err != nil {
		return runtime.Container{}, fmt.Errorf("list containers: %w", err)
	}
	var best runtime.Container
	attempt := -1
	for _, c := range all {
		if !Owns(h.cfg.Cluster, h.cfg.Node, c) || c.Labels[LabelTask] != task || name != "" && c.Labels[LabelContainer] != name {
			continue
		}
		o := ToObserved(c)
		main := o.ID == ContainerID(task, o.Name, o.Name, o.Attempt)
		if o.Attempt > attempt || o.Attempt == attempt && main && name == "" {
			best, attempt = c, o.Attempt
		}
	}
	if attempt < 0 {
		return best, fmt.Errorf("task %s has no %s: %w", task, strings.TrimSpace("container "+name), runtime.ErrNotFound)
	}
	return best, nil
}

// Signal sends a signal to the first process of a running container.
func (h *Host) Signal(ctx context.Context, id, signal string) error {
	signaler, ok := h.cfg.Runtime.(runtime.Signaler)
	if !ok {
		return errors.ErrUnsupported
	}
	return signaler.Signal(ctx, id, signal)
}

// RunningContainers maps the IDs of the running containers to their tasks. It may be called from any goroutine.
func (h *Host) RunningContainers() map[string]string {
	tasks := map[string]string{}
	if running := h.Running.Load(); running != nil {
		for _, c := range *running {
			tasks[c.ID] = c.Labels[LabelTask]
		}
	}
	return tasks
}
