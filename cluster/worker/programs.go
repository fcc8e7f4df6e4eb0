package worker

import (
	"context"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Identify returns a container of this node with the ID of its task and its name in that task.
func (w *Worker) Identify(ctx context.Context, id string) (c runtime.Container, task, name string, err error) {
	if c, err = w.cfg.Runtime.Get(ctx, id); err == nil && !w.ownsContainer(c) {
		err = runtime.ErrNotFound
	}
	return c, c.Labels[taskrun.LabelTask], c.Labels[taskrun.LabelContainer], err
}

// RecordEvent queues an event for the Raft log. It is retried while there is no leader.
func (w *Worker) RecordEvent(ctx context.Context, e state.Event) {
	w.post(ctx, func() { w.pendingEvents = append(w.pendingEvents, e) })
}

// MaskCommand hides every secret that a service was given, and all that looks like one, in a command that it ran.
func (w *Worker) MaskCommand(spec *manifest.Service, command string) string {
	var r manifest.Redactor
	for i := range spec.Containers {
		c := &spec.Containers[i]
		for _, use := range slices.DeleteFunc(slices.Clone(c.Secrets), manifest.SecretUse.HoldsValues) {
			_, e, _ := w.cfg.Log.View().SecretOf(use)
			value, err := w.cfg.OpenSecret(e.Value)
			if err != nil {
				return "(hidden, because the task's secrets cannot be opened to mask it)"
			}
			r.Add(string(value))
			clear(value)
		}
	}
	return manifest.MaskText(r.Redact(w.host.MaskOutput(spec, command)))
}
