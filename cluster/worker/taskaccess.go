package worker

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file has what features may ask of the containers of tasks.

// IdentityDir returns the directory that a container sees as [manifest.IdentityDir].
func (w *Worker) IdentityDir(task, container string) string {
	return w.host.IdentityDir(task, container)
}

// Container returns the newest container of a task with the given name. "" selects the main one.
func (w *Worker) Container(ctx context.Context, task, name string) (runtime.Container, error) {
	return w.host.Container(ctx, task, name)
}

// Signal sends a signal to the first process of a running container.
func (w *Worker) Signal(ctx context.Context, id, signal string) error {
	return w.host.Signal(ctx, id, signal)
}

// RunningContainers maps the IDs of the running containers to their tasks. It may be called from any goroutine.
func (w *Worker) RunningContainers() map[string]string { return w.host.RunningContainers() }

// LayersOf returns what the containers of a stack have written outside their mounts.
func (w *Worker) LayersOf(ctx context.Context, stack string) []taskrun.Layer {
	return w.host.LayersOf(ctx, stack)
}

// Mask hides the secrets of a service in a text.
func (w *Worker) Mask(spec *manifest.Service, text string) (string, error) {
	return w.host.Mask(spec, text)
}

// MaskOutput is [Worker.Mask] for the output of a command. It replaces one that cannot be masked.
func (w *Worker) MaskOutput(spec *manifest.Service, text string) string {
	return w.host.MaskOutput(spec, text)
}

// UseIdentity sets the source of identity tokens. Call it before [Worker.Run].
func (w *Worker) UseIdentity(write taskrun.IdentityWriter) { w.host.WriteIdentity = write }
