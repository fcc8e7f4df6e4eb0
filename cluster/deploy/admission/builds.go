package admission

import (
	"context"
	"os/exec"
	"slices"
	"sync"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides which services that have both image and build are built. Once such a build is deployed, it stays
// until the image's name changes, so that neither an outage nor a stranger's image of that name replaces tasks.

// buildUnpullable renders a revision again if it has to build some of its images.
func (rv *Reviewer) buildUnpullable(ctx context.Context, src Source, rev manifest.Revision, loaded *Loaded) error {
	if len(loaded.Bundle.Buildable) == 0 || loaded.Unsigned != nil || rv.cfg.Images == nil {
		return nil
	}
	candidates := map[manifest.Buildable]bool{}
	for _, b := range loaded.Bundle.Buildable[:min(len(loaded.Bundle.Buildable), maxPlannedImages)] {
		candidates[b] = true
	}
	var mu sync.Mutex
	var unpullable []manifest.Buildable
	forEachLookup(ctx, candidates, func(ctx context.Context, b manifest.Buildable, _ bool) {
		if !rv.canPull(runtime.PullAs(ctx, team.Scope{Source: src.Name, Stack: b.Stack}), b) {
			mu.Lock()
			defer mu.Unlock()
			unpullable = append(unpullable, b)
		}
	})
	if len(unpullable) == 0 || ctx.Err() != nil {
		return ctx.Err()
	}
	if rv.canBuild() {
		values := *src.Values
		for _, b := range unpullable {
			values.Unpullable = append(values.Unpullable, b.Image)
		}
		src.Values = &values
		again, err := rv.cfg.Sources.Load(ctx, src, rev)
		if err != nil {
			return err
		}
		*loaded = *again
	} else {
		loaded.Bundle = withUnbuiltWarnings(loaded.Bundle, unpullable)
	}
	loaded.Incomplete = true // the image or BuildKit may appear
	return nil
}

// canPull reports whether an image comes from its registry. One that was imported may be a stale build.
func (rv *Reviewer) canPull(ctx context.Context, b manifest.Buildable) bool {
	local, err := rv.cfg.Images.Local(ctx, b.Image, b.Platform)
	if isImported := err == nil && local.Imported; !isImported && (err == nil || isPulled(rv.View(), b)) {
		return true
	}
	if b.PullPolicy == manifest.PullNever {
		return false
	}
	_, err = rv.cfg.Images.Platforms(ctx, b.Image)
	return err == nil
}

// isPulled reports whether a deployed service has resolved the image.
func isPulled(v *state.View, b manifest.Buildable) bool {
	c := &manifest.Container{Name: b.Service, Image: b.Image, Platform: b.Platform}
	for key := range v.Services.Below(b.Stack + "/") { // it may have joined another service
		if images.PinnedDigest(v, b.Stack, key[len(b.Stack)+1:], c) != "" {
			return true
		}
	}
	return false
}

// canBuild reports whether this server has BuildKit.
func (rv *Reviewer) canBuild() bool {
	_, daemonErr := exec.LookPath("buildkitd")
	_, clientErr := exec.LookPath("buildctl")
	return daemonErr == nil && clientErr == nil
}

func withUnbuiltWarnings(b *manifest.Bundle, images []manifest.Buildable) *manifest.Bundle {
	out := *b
	out.Problems = slices.Clone(b.Problems)
	for _, image := range images {
		var pos manifest.Pos
		if at := slices.IndexFunc(b.Stacks, func(s manifest.Stack) bool { return s.Name == image.Stack }); at >= 0 {
			pos = b.Stacks[at].Origin(image.Service + ".image")
		}
		out.Problems = append(out.Problems, manifest.Problem{
			Severity: manifest.Warn, Rule: "build-skipped", Stack: image.Stack, Service: image.Service, File: pos.File, Line: pos.Line,
			Message: image.Image + " cannot be pulled and is not built, so changes of its context are not deployed; " +
				"install BuildKit on all servers",
		})
	}
	manifest.SortProblems(out.Problems)
	return &out
}
