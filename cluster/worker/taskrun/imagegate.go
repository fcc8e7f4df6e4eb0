package taskrun

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/policy/model"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ImageGate decides which images may start on this node. Its methods are safe for concurrent use.
type ImageGate interface {
	// IsActive reports whether Check may refuse anything. It must not block.
	IsActive() bool
	// Check returns nil if the image may start.
	Check(ctx context.Context, image GatedImage) *Refusal
	// CheckSignature applies only the signature rules, which need not be in force.
	CheckSignature(ctx context.Context, rules model.NodeRules, image GatedImage) *Refusal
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

// HasImageGate reports whether images are checked before they run.
func (h *Host) HasImageGate() bool { return h.ImageGate != nil && h.ImageGate.IsActive() }

// admitImages checks all containers before the first is created, so an attempt implies that every image passed.
func (j *Job) admitImages(ctx context.Context, containers []*manifest.Container) (out Result) {
	if !j.HasImageGate() {
		return out
	}
	images := map[string]runtime.Image{}
	maps.Copy(images, j.Images)
	for _, c := range containers {
		img := images[c.Name]
		if img.Digest == "" {
			var err error
			if img, err = j.EnsureImage(ctx, c); err != nil {
				return Result{Err: fmt.Errorf("image %s: %w", c.Image, err)}
			}
		}
		if err := j.admitImage(ctx, c, img); err != nil {
			return Result{Err: err}
		}
		images[c.Name] = img
	}
	j.Images = images
	return Result{Images: images}
}

// admitImage checks the digest that a container will be created from. A task that already had containers restarts
// with the same digest unchecked, so that neither a new rule nor an outage takes it down.
func (j *Job) admitImage(ctx context.Context, c *manifest.Container, img runtime.Image) error {
	isRestart := j.Task.Last.Attempt > 0 && j.Task.Last.Images[c.Name] == img.Digest
	if isRestart || !j.HasImageGate() {
		return nil
	}
	runtime.BeginCall(ctx, catalog.ImagePulling, "checking image %s against policy", c.Image)
	refusal := j.ImageGate.Check(j.withLogins(ctx), GatedImage{
		Stack: j.Task.Stack, Ref: c.Image, Digest: img.Digest, Platform: c.Platform, IsBuilt: c.IsBuilt(),
	})
	if refusal == nil {
		return nil
	}
	j.tags.known.Delete(j.tagKey(c)) // the tag may be moved to an acceptable image
	return &reasonError{refusal.ID, refusal.IsVerdict, errors.New(refusal.Message)}
}

func (j *Job) tagKey(c *manifest.Container) string {
	return j.Task.Task.Spec + "/" + j.Task.Revision.Commit + "/" + c.Name
}
