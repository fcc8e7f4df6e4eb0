package worker

import (
	"context"
	"maps"

	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/policy/model"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// UseImageGate sets the gate. Call it before Run.
func (w *Worker) UseImageGate(gate taskrun.ImageGate) { w.host.ImageGate = gate }

// CheckImage returns nil if the gate lets an image start. It may be called from any goroutine.
func (w *Worker) CheckImage(ctx context.Context, image taskrun.GatedImage) *taskrun.Refusal {
	if !w.host.HasImageGate() {
		return nil
	}
	return w.host.ImageGate.Check(ctx, image)
}

// CheckSignature applies only the signature rules, which need not be in force. Unlike a scan, that needs no local copy
// of the image. It may be called from any goroutine.
func (w *Worker) CheckSignature(ctx context.Context, rules model.NodeRules, image taskrun.GatedImage) *taskrun.Refusal {
	gate := w.host.ImageGate
	if gate == nil || len(rules.Signatures) == 0 {
		return nil
	}
	return gate.CheckSignature(ctx, rules, image)
}

// knownDigests returns the digests of a task by container: those that it has reported, or else the pinned ones.
func (w *Worker) knownDigests(view *state.View, id string) map[string]string {
	task, _ := view.Tasks.Get(id)
	digests := map[string]string{}
	maps.Copy(digests, task.Value.Images)
	maps.Copy(digests, w.lastReports[id].Images)
	return digests
}
