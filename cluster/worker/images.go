package worker

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// FetchImage brings an image to this node in the same way as for a task.
func (w *Worker) FetchImage(ctx context.Context, ref, platform, pullPolicy string) (runtime.Image, error) {
	user := runtime.Puller(ctx)
	j := taskrun.Job{Host: taskrun.NewHost(w.hostConfig()), Source: user.Source} // with no remembered tags
	j.Task.Stack = user.Stack
	return j.EnsureImage(ctx, &manifest.Container{Image: ref, Platform: platform, PullPolicy: pullPolicy})
}

// AwaitRunning waits until the worker has adopted the node's networks. It leaves alone the networks
// that others create afterward.
func (w *Worker) AwaitRunning(ctx context.Context) error {
	running := make(chan struct{})
	w.post(ctx, func() { close(running) })
	select {
	case <-running:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Prefetch pulls the images of another node's task, ahead of its replacement on this node. It may be
// called from any goroutine.
func (w *Worker) Prefetch(ctx context.Context, view *state.View, id string) error {
	task, _ := view.Tasks.Get(id)
	spec, _ := view.Specs.Get(task.Value.Spec)
	report, _ := view.Reports.Get(id)
	stack, _ := view.Stacks.Get(task.Value.Stack)
	j := taskrun.Job{
		Host: &w.host, Task: converge.Assignment{Task: task.Value, Spec: spec.Value.Service},
		Source: stack.Value.Source, Digests: report.Value.Images,
	}
	return j.Pull(ctx).Err
}
