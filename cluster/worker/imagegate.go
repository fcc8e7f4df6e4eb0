package worker

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/gitopsd/gitopsd/cluster/internal/runtime"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/team"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ImageGate decides which images may start on this node. Its methods are safe for concurrent use.
type ImageGate interface {
	// IsActive reports whether Check may refuse anything. It must not block.
	IsActive() bool
	// Check returns nil if the image may start.
	Check(ctx context.Context, image GatedImage) *Refusal
}

// GatedImage is the exact image that a stack is about to start.
type GatedImage struct {
	Stack, Ref, Digest string
	Platform           string // "" is the node's
	IsBuilt            bool
}

// Refusal is why an image may not start.
type Refusal struct {
	state.Reason
	// IsVerdict is set if the image was judged, and not if the check could not be made.
	IsVerdict bool
}

// UseImageGate sets the gate. Call it before Run.
func (w *Worker) UseImageGate(gate ImageGate) { w.cfg.gate = gate }

func (w *Worker) hasImageGate() bool { return w.cfg.gate != nil && w.cfg.gate.IsActive() }

// CheckImage returns nil if the gate lets an image start. It may be called from any goroutine.
func (w *Worker) CheckImage(ctx context.Context, image GatedImage) *Refusal {
	if !w.hasImageGate() {
		return nil
	}
	return w.cfg.gate.Check(ctx, image)
}

// CheckSignature applies only the signature rules, which need not be in force. Unlike a scan, that needs no local copy
// of the image. It may be called from any goroutine.
func (w *Worker) CheckSignature(ctx context.Context, rules policy.NodeRules, image GatedImage) *Refusal {
	gate, ok := w.cfg.gate.(interface {
		CheckSignature(context.Context, policy.NodeRules, GatedImage) *Refusal
	})
	if !ok || len(rules.Signatures) == 0 {
		return nil
	}
	return gate.CheckSignature(ctx, rules, image)
}

// admitImages checks all containers before the first is created, so an attempt implies that every image passed.
func (j *job) admitImages(ctx context.Context, containers []*manifest.Container) (out actionResult) {
	if !j.hasImageGate() {
		return out
	}
	ctx = PullAs(ctx, team.Scope{Source: j.source, Stack: j.task.Stack})
	images := map[string]Image{}
	maps.Copy(images, j.images)
	for _, c := range containers {
		img := images[c.Name]
		if img.Digest == "" {
			var err error
			if img, err = j.ensureImage(ctx, c); err != nil {
				return actionResult{err: fmt.Errorf("image %s: %w", c.Image, err)}
			}
		}
		if err := j.admitImage(ctx, c, img); err != nil {
			return actionResult{err: err}
		}
		images[c.Name] = img
	}
	j.images = images
	return actionResult{images: images}
}

// admitImage checks the digest that a container will be created from. A task that already had containers restarts
// with the same digest unchecked, so that neither a new rule nor an outage takes it down.
func (j *job) admitImage(ctx context.Context, c *manifest.Container, img Image) error {
	isRestart := j.task.Last.Attempt > 0 && j.task.Last.Images[c.Name] == img.Digest
	if isRestart || !j.hasImageGate() {
		return nil
	}
	runtime.BeginCall(ctx, ReasonPulling, "checking image %s against policy", c.Image)
	refusal := j.cfg.gate.Check(PullAs(ctx, team.Scope{Source: j.source, Stack: j.task.Stack}), GatedImage{
		Stack: j.task.Stack, Ref: c.Image, Digest: img.Digest, Platform: c.Platform, IsBuilt: c.IsBuilt(),
	})
	if refusal == nil {
		return nil
	}
	j.tags.known.Delete(j.tagKey(c)) // the tag may be moved to an acceptable image
	return &reasonError{refusal.ID, refusal.IsVerdict, errors.New(refusal.Message)}
}

func (j *job) tagKey(c *manifest.Container) string {
	return j.task.Task.Spec + "/" + j.task.Revision.Commit + "/" + c.Name
}

// knownDigests returns the digests of a task by container: those that it has reported, or else the pinned ones.
func (w *Worker) knownDigests(view *state.View, id string) map[string]string {
	task, _ := view.Tasks.Get(id)
	digests := map[string]string{}
	maps.Copy(digests, task.Value.Images)
	maps.Copy(digests, w.lastReports[id].Images)
	return digests
}
