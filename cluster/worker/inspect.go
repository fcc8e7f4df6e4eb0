package worker

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// driftTimeout keeps a frozen runtime from blocking `gitopsctl diff`.
const driftTimeout = 20 * time.Second

// Drift compares the containers on this node with its assignments, by task, and lists the foreign interfaces on its
// networks, by network. It may be called from any goroutine.
func (w *Worker) Drift(ctx context.Context) (map[string][]state.Drift, error) {
	ctx, cancel := context.WithTimeout(ctx, driftTimeout)
	defer cancel()
	all, err := w.cfg.Runtime.List(ctx)
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return nil, fmt.Errorf("containerd did not answer within %s; see `gitopsctl status`", driftTimeout)
	}
	if err != nil {
		return nil, fmt.Errorf("list containers: %w", err)
	}
	in := converge.Input{Node: w.cfg.Node, Assigned: w.assignments(w.cfg.Log.View()), Now: time.Now()}
	for _, c := range all {
		if w.ownsContainer(c) {
			in.Containers = append(in.Containers, taskrun.ToObserved(c))
		}
	}
	out := converge.Drifts(in)
	current, err := w.cfg.Network.List(ctx)
	if err != nil {
		return nil, fmt.Errorf("list networks: %w", err)
	}
	for _, s := range current.Strangers {
		out[s.Network] = append(out[s.Network], state.Drift{Kind: converge.DriftStranger, Path: s.Link})
	}
	return out, nil
}

// Exec runs a command in a container.
func (w *Worker) Exec(ctx context.Context, id string, req runtime.ExecRequest) (int, error) {
	if req.ByOperator {
		c, _ := w.cfg.Runtime.Get(ctx, id) // the command reports a missing container
		defer w.BeginAccess(c.Labels[taskrun.LabelTask])()
	}
	for {
		began := time.Now()
		w.pauses.await(ctx, id)
		code, err := w.cfg.Inspector.Exec(ctx, id, req)
		// A pause can begin just before the command. An attempt may have consumed input, so one with input is final.
		metPause := errors.Is(err, runtime.ErrNotFound) && w.pauses.since(id, began) > 0
		if !metPause || req.Stdin != nil || ctx.Err() != nil {
			return code, err
		}
	}
}

// Usage returns the resource usage of each container of a task, in the order of its spec. [ErrNotFound] means that one
// of them is not running.
func (w *Worker) Usage(ctx context.Context, task string, spec *manifest.Service, attempt int) ([]runtime.Stats, error) {
	out := make([]runtime.Stats, len(spec.Containers))
	for i := range out {
		var err error
		if out[i], err = w.cfg.Inspector.Stats(ctx,
			taskrun.ContainerID(task, spec.Containers[i].Name, spec.Name, attempt)); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// Requests counts the HTTP requests that have reached a task since the first call.
func (w *Worker) Requests(ctx context.Context, task string) (network.Requests, error) {
	return w.cfg.Network.Requests(ctx, task)
}

// Cgroup returns the cgroup path of a container.
func (w *Worker) Cgroup(id string) string { return w.host.Cgroup(id) }

// ContentPath returns the local read-only copy of the repository files of a mount.
func (w *Worker) ContentPath(ctx context.Context, m manifest.Mount) (string, error) {
	w.lentContent.Store(m.Digest, true)
	return w.cfg.Content.Materialise(ctx, m.Digest, m.Dir, m.Mode&0o111 != 0)
}

// IsSettled reports whether the node has caught up with the cluster since the agent started.
func (w *Worker) IsSettled() bool { return w.cfg.Log.Settled() }
