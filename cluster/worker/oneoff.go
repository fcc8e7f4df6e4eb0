package worker

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/ctxtime"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file runs the command of a one-off task. The container's own process only idles, and exits when its heartbeat
// stops, which ends the command even if the agent is gone for good.

// oneOffHeartbeat is a sixth of the time after which the idle process exits.
const oneOffHeartbeat = 10 * time.Second

// idleIfOneOff replaces the program of a one-off task with the idle process of the init that is mounted into it.
func (j *job) idleIfOneOff(c *manifest.Container) {
	if converge.IsOneOff(&j.task.Task) {
		c.Entrypoint = &[]string{"/sbin/gitops-init", "idle", "60s"}
		c.Command = nil
	}
}

// ExecOneOff runs a command in the container of a one-off task, and then ends that task. As in Docker, the command
// follows the entrypoint, which a non-nil argument replaces. Without a command, the service's own runs.
func (w *Worker) ExecOneOff(ctx context.Context, c Container, entrypoint *string, req ExecRequest) (code int, err error) {
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), oneOffHeartbeat)
		defer cancel()
		_ = w.Signal(ctx, c.ID, "SIGTERM") // otherwise it ends for lack of a heartbeat
	}()
	if req.Command, err = w.oneOffCommand(ctx, c, entrypoint, req.Command); err != nil {
		return 0, err
	}
	var heartbeat sync.WaitGroup
	defer heartbeat.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	heartbeat.Go(func() {
		for ctxtime.Sleep(ctx, oneOffHeartbeat) {
			_ = w.Signal(ctx, c.ID, "SIGCONT") // the next one may succeed
		}
	})
	return w.Exec(ctx, c.ID, req)
}

// oneOffCommand returns the whole command line, unless it would start a second copy of the service.
func (w *Worker) oneOffCommand(ctx context.Context, c Container, override *string, command []string) ([]string, error) {
	view := w.cfg.Log.View()
	task, _ := view.Tasks.Get(c.Labels[labelTask])
	spec := view.FindSpec(task.Value.Spec)
	if spec == nil {
		return nil, fmt.Errorf("the task has ended: %w", ErrNotFound)
	}
	node, _ := view.Nodes.Get(w.cfg.Node)
	j := job{Worker: w, view: view, node: node.Value, task: converge.Assignment{Task: task.Value, Spec: *spec}}
	container := *spec.Main()
	if err := j.reveal(&container); err != nil {
		return nil, err
	}
	ref, _, _ := strings.Cut(container.Image, "@")
	img, err := w.cfg.Images.Local(ctx, ref+"@"+c.Digest, container.Platform)
	if err != nil {
		return nil, fmt.Errorf("read the entrypoint of %s: %w", container.Image, err)
	}
	entrypoint, own := img.Config.ProcessOf(&container)
	program := own
	if len(program) == 0 {
		program = entrypoint
	}
	wrapper := entrypoint
	if override != nil {
		entrypoint = nil
		command = slices.Concat(strings.Fields(*override), command)
	}
	if err := reconcile.CheckOneOffCommand(view, &task.Value, program, withoutEntrypoint(command, wrapper)); err != nil {
		return nil, err
	}
	if len(command) == 0 {
		command = own
	}
	return slices.Concat(entrypoint, command), nil
}

// withoutEntrypoint returns the arguments of a command that calls the entrypoint by name, and any other command whole.
func withoutEntrypoint(command, entrypoint []string) []string {
	if len(command) == 0 || len(entrypoint) == 0 || path.Base(command[0]) != path.Base(entrypoint[0]) {
		return command
	}
	if len(command) < len(entrypoint) || !slices.Equal(command[1:len(entrypoint)], entrypoint[1:]) {
		return command
	}
	return command[len(entrypoint):]
}
