package images

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/builds"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file builds images again when their base images have moved. A rebuild has its own record, so the earlier image
// stays for a rollback. Its release waits at the gate like a commit.

// editBuilt returns a stack in which edit has changed each built container. It does not modify the stack's slices.
func editBuilt(stack manifest.Stack, edit func(service string, c *manifest.Container)) manifest.Stack {
	if !stack.HasBuilds() {
		return stack
	}
	stack.Services = slices.Clone(stack.Services)
	for i := range stack.Services {
		spec := &stack.Services[i]
		spec.Containers = slices.Clone(spec.Containers)
		for k := range spec.Containers {
			if spec.Containers[k].IsBuilt() {
				edit(spec.Name, &spec.Containers[k])
			}
		}
	}
	return stack
}

// BaseRefs lists the tags that the images of a service, or of the whole stack, were built on. Releases up to 0.10.0 did
// not record their digests, so each counts as moved.
func BaseRefs(v *state.View, stack, service string) (refs []Ref) {
	stored, _ := v.Rendered(Base(v, lookup.Stack(v, stack)).Release)
	editBuilt(Inherit(v, &stored), func(name string, c *manifest.Container) {
		record := builds.Of(v, stack, c)
		for _, b := range c.Builds {
			policy := ""
			if b.Pull {
				policy = manifest.PullAlways
			}
			for _, image := range b.BaseImages {
				isUsed := record.Bases[image] != "" || len(record.Bases) == 0
				if isUsed && !strings.Contains(image, "@") && (service == "" || service == name) {
					refs = append(refs, Ref{name, c.Name, image, record.Platform, policy, record.Bases[image]})
				}
			}
		}
	})
	return refs
}

// Rebuild returns the result of [Move] with new builds of the images whose bases have moved, and those as TAG@DIGEST.
func Rebuild(v *state.View, req Request, next manifest.Stack) (rebuilt manifest.Stack, moved []string) {
	rebuilt = editBuilt(withAwaitedRebuilds(v, lookup.Stack(v, req.Stack), next), func(service string, c *manifest.Container) {
		working := next.Service(service).Container(c.Name)
		first := len(moved)
		for _, ref := range req.Bases {
			if ref.Container == c.Name && ref.Service == service && ref.Digest != builds.Of(v, req.Stack, working).Bases[ref.Image] {
				moved = append(moved, ref.Image+"@"+ref.Digest)
				c.SetRebuild(manifest.Hash([]any{working.BuildKey(), moved[first:]})[:12])
			}
		}
	})
	return rebuilt, moved
}

// withAwaitedRebuilds keeps the rebuilds that wait at the gate. One that has failed does not hold up another change.
func withAwaitedRebuilds(v *state.View, s *state.Stack, next manifest.Stack) manifest.Stack {
	isWaiting := s.Wanted.Release != s.Applied.Release && !hasLeftWanted(s)
	wanted := lookup.ReleaseByHash(v, s.Wanted.Release)
	return editBuilt(next, func(service string, c *manifest.Container) {
		awaited := v.ServiceSpec(wanted.Services[service]).Container(c.Name)
		if !isWaiting || awaited == nil || !awaited.IsRebuilt() {
			return
		}
		if builds.Of(v, s.Name, awaited).Error == "" || IsRenderingOf(v, &next, lookup.Release(v, s.Applied)) {
			adoptBuilds(awaited, c)
		}
	})
}

// inheritBuilds gives a container the builds with which the same inputs run, or last ran.
func (h *heir) inheritBuilds(service string, running, c *manifest.Container) {
	isFound := adoptBuilds(running, c)
	for _, o := range h.stack.History {
		earlier := h.v.ServiceSpec(lookup.ReleaseByHash(h.v, o.Release).Services[service])
		isFound = isFound || o.Kind == state.Deployed && adoptBuilds(earlier.Container(c.Name), c)
	}
}

// adoptBuilds gives a container the builds of another one with the same inputs, and reports whether it did. The lists
// of base images may differ, because an upgrade that reads a Dockerfile better must build nothing. from may be nil.
func adoptBuilds(from, c *manifest.Container) bool {
	hasSameInputs := func(a, b manifest.Build) bool {
		a.Rebuild, a.BaseImages = b.Rebuild, b.BaseImages
		return manifest.Hash(a) == manifest.Hash(b)
	}
	if from == nil || from.Platform != c.Platform || !slices.EqualFunc(from.Builds, c.Builds, hasSameInputs) {
		return false
	}
	c.Builds = from.Builds
	return true
}
