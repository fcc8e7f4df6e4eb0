package admission

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/status/verdict"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maxPlannedImages limits the registry lookups that one plan causes.
const maxPlannedImages = 100

// plannedImage is an image that a stack would start to use. Registry logins depend on the stack.
type plannedImage struct{ stack, ref, platform, pullPolicy string }

// addImageWarnings warns in each step about new images that its tasks could not get, and applies images.yaml. A
// stack that policy blocks has no such step, so it causes no lookup.
func (rv *Reviewer) addImageWarnings(ctx context.Context, v *state.View, in *revision, steps []plan.Step) {
	if rv.cfg.Images == nil {
		return
	}
	images := make([][]plannedImage, len(steps))
	lookups := map[plannedImage]bool{}
	warnings := map[plannedImage]*state.Reason{}
	for i, s := range steps {
		if h := in.stack(s.Stack); h != nil && (s.Action == plan.ActCreate || s.Action == plan.ActReplace) {
			images[i] = slices.DeleteFunc(newImages(v, s.Stack, h.spec.Service(s.Service)), func(image plannedImage) bool {
				isBuildable := func(b manifest.Buildable) bool { return b.Stack == image.stack && b.Image == image.ref }
				return slices.ContainsFunc(in.loaded.Bundle.Buildable, isBuildable) && rv.canBuild()
			})
		}
		for _, image := range images[i] {
			if len(lookups) < maxPlannedImages {
				lookups[image] = true
			}
			warnings[image] = uncheckedImage(image, fmt.Sprintf("a plan checks at most %d images", maxPlannedImages))
		}
	}
	var mu sync.Mutex
	forEachLookup(ctx, lookups, func(ctx context.Context, image plannedImage, _ bool) {
		why, isDenied := rv.lookUpImage(in.pullAs(ctx, image.stack), image)
		isMissing := why != nil && why.ID == api.ReasonImageMissing && !isDenied
		if isMissing && verdict.NamesCommit(image.ref, in.loaded.Bundle.Revision) {
			why.Cause.Code = state.CauseImageAwaited
		}
		mu.Lock()
		defer mu.Unlock()
		warnings[image] = why
	})
	for i := range steps {
		for _, image := range images[i] {
			if why := warnings[image]; why != nil {
				steps[i].Warnings = append(steps[i].Warnings, *why)
			}
		}
	}
	rv.addImageVerdicts(ctx, v, in, steps)
}

// newImages returns the images of a service that are not built here, and that it has not resolved before.
func newImages(v *state.View, stack string, svc *manifest.Service) (out []plannedImage) {
	if svc == nil {
		return nil
	}
	for i := range svc.Containers {
		c := &svc.Containers[i]
		image := plannedImage{stack, c.Image, c.Platform, c.PullPolicy}
		isKnown := c.IsBuilt() || c.Image == manifest.ScratchImage || images.PinnedDigest(v, stack, svc.Name, c) != ""
		if !isKnown && !slices.Contains(out, image) {
			out = append(out, image)
		}
	}
	return out
}

// checkImage looks for an image wherever a worker would, and returns a warning or nil. The warning quotes no response,
// because the author of a pull request chooses the host and reads the plan.
func (rv *Reviewer) checkImage(ctx context.Context, image plannedImage) *state.Reason {
	warning, _ := rv.lookUpImage(ctx, image)
	return warning
}

func (rv *Reviewer) lookUpImage(ctx context.Context, image plannedImage) (warning *state.Reason, isDenied bool) {
	mayUseNodes := image.pullPolicy != manifest.PullAlways
	if _, err := rv.cfg.Images.Local(ctx, image.ref, image.platform); err == nil && mayUseNodes {
		return nil, false
	}
	var err error
	if image.pullPolicy != manifest.PullNever {
		// Leave time for the peers if the registry hangs.
		registryCtx, cancel := context.WithTimeout(ctx, lookupTimeout/2)
		defer cancel()
		if strings.Contains(image.ref, "@") { // Resolve would return the digest unchecked
			_, err = rv.cfg.Images.Platforms(registryCtx, image.ref)
		} else { // a HEAD request, which counts against no pull limit
			_, err = rv.cfg.Images.Resolve(registryCtx, image.ref, image.platform)
		}
		if err == nil {
			return nil, false
		}
	}
	if mayUseNodes && rv.cfg.PeerImages != nil {
		_, peerErr := rv.cfg.PeerImages.Resolve(ctx, image.ref, image.platform)
		if peerErr == nil {
			return nil, false
		}
		if ctx.Err() != nil {
			return uncheckedImage(image, "the registry or a node did not respond in time"), false
		}
	}
	missing := func(why string) *state.Reason {
		return &state.Reason{ID: api.ReasonImageMissing, Message: "image " + image.ref + " " + why}
	}
	switch {
	case err == nil:
		return missing("is on no node, and its pull_policy is never"), false
	case errors.Is(err, runtime.ErrImageMissing):
		return missing("is not in its registry"), false
	case errors.Is(err, runtime.ErrImageDenied):
		return missing("does not exist, or its registry needs a login"), true
	}
	return uncheckedImage(image, "its registry is unreachable or gave no usable response"), false
}

func uncheckedImage(image plannedImage, why string) *state.Reason {
	return &state.Reason{ID: api.ReasonImageUnchecked, Message: "image " + image.ref + " was not checked: " + why}
}
