package images

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file gives later renderings of a stack the digests that a refresh has stored in its release.

// Carry returns a rendered stack with the refreshed digests that it should have. A rendering that equals a deployed
// release gets exactly its digests, even those that have failed, so that reading Git again changes nothing.
func Carry(v *state.View, rendered *manifest.Stack) manifest.Stack {
	s := lookup.Stack(v, rendered.Name)
	next := Inherit(v, rendered)
	if s.Applied == nil {
		return next
	}
	deployed := []string{s.Applied.Release}
	if hasLeftWanted(s) {
		deployed = []string{s.Wanted.Release, s.Applied.Release}
	}
	hasDigests := slices.ContainsFunc(next.Services, func(spec manifest.Service) bool { return spec.IsRefreshed() })
	for _, hash := range deployed {
		release := lookup.ReleaseByHash(v, hash)
		mayDiffer := hasDigests || slices.ContainsFunc(lookup.Specs(v, release), (*manifest.Service).IsRefreshed)
		if mayDiffer && IsRenderingOf(v, rendered, release) {
			next.Services = slices.Clone(next.Services)
			for i := range next.Services {
				next.Services[i] = *v.ServiceSpec(release.Services[next.Services[i].Name])
			}
			break
		}
	}
	return withAwaitedRebuilds(v, s, next)
}

// hasLeftWanted reports whether the previous deployment of a stack had the release that Git wants.
func hasLeftWanted(s *state.Stack) bool {
	return len(s.History) > 0 && s.History[0].Release == s.Wanted.Release
}

// IsRenderingOf reports whether a stack and a stored release differ at most in refreshed digests.
func IsRenderingOf(v *state.View, rendered *manifest.Stack, release *state.Release) bool {
	settings := *rendered
	settings.Services = nil
	if len(rendered.Services) != len(release.Services) || manifest.Hash(&settings) != manifest.Hash(&release.Stack) {
		return false
	}
	return !slices.ContainsFunc(rendered.Services, func(spec manifest.Service) bool {
		return !isSameInGit(&spec, v.ServiceSpec(release.Services[spec.Name]))
	})
}

func isSameInGit(a, b *manifest.Service) bool {
	return manifest.Hash(a.AsInGit()) == manifest.Hash(b.AsInGit())
}

// Inherit returns a rendered stack in which each unchanged tag has the refreshed digest that runs or is being rolled
// out, and none that was rolled back. It does not modify rendered.
func Inherit(v *state.View, rendered *manifest.Stack) manifest.Stack {
	next := rendered.AsInGit()
	s := lookup.Stack(v, next.Name)
	if s.Applied == nil {
		return next
	}
	h := heir{v: v, stack: s, rolledBack: RolledBack(v, s)}
	next.Services = slices.Clone(next.Services)
	for i := range next.Services {
		h.inherit(&next.Services[i])
	}
	return next
}

// heir finds the digests of the services of one stack.
type heir struct {
	v          *state.View
	stack      *state.Stack
	rolledBack []state.Refresh
}

// inherit sets the digests of a spec that has none. It replaces spec.Containers instead of modifying its elements.
func (h *heir) inherit(spec *manifest.Service) {
	hash := workingSpec(h.v, h.stack, spec.Name)
	old := h.v.ServiceSpec(hash)
	failed := h.v.FindSpec(lookup.Service(h.v, state.ServiceKey(h.stack.Name, spec.Name)).Bad)
	if hasFailedInGit := failed != nil && isSameInGit(spec, failed) && !isSameInGit(spec, old); hasFailedInGit {
		spec.Containers = failed.Containers // another hash would try it again
		return
	}
	containers := slices.Clone(spec.Containers)
	for i := range containers {
		c := &containers[i]
		switch was := old.Container(c.Name); {
		case c.IsBuilt():
			h.inheritBuilds(spec.Name, was, c)
		case !IsRefreshable(c), DropsDigest(was, c):
		case !isSameTag(was, c):
			h.restoreEarlier(spec, c)
		case was.RefreshedDigest() != "" && !ResolvesAgain(old, spec, c):
			c.Digest = was.Digest
			c.NextDigest = was.NextDigest
			if pinned := PinOf(h.v, h.stack.Name, hash, c.Name); pinned != c.RefreshedDigest() {
				setDigest(spec, c, pinned) // a job has run for a service with pull_policy: always
			}
		}
		if working := h.replacementOf(c); working != "" && spec.Job() {
			setDigest(spec, c, working)
		}
	}
	spec.Containers = containers
}

// restoreEarlier gives a container that returns to a tag the digest with which the same settings last ran.
func (h *heir) restoreEarlier(spec *manifest.Service, c *manifest.Container) {
	if FollowsTag(c) {
		return
	}
	for _, o := range h.stack.History {
		earlier := h.v.ServiceSpec(lookup.ReleaseByHash(h.v, o.Release).Services[spec.Name])
		was := earlier.Container(c.Name)
		if isSameTag(was, c) && !isRolledBack(h.rolledBack, c.Image, was.Digest) && isSameInGit(earlier, spec) {
			c.Digest = was.Digest
			c.NextDigest = was.NextDigest
			return
		}
	}
}

// replacementOf returns the digest that a service runs instead of the container's, if that was rolled back, or "".
func (h *heir) replacementOf(c *manifest.Container) string {
	for _, r := range h.rolledBack {
		if r.Image != c.Image || r.Digest != c.RefreshedDigest() {
			continue
		}
		hash := workingSpec(h.v, h.stack, r.Service)
		if isSameTag(h.v.ServiceSpec(hash).Container(r.Container), c) {
			return PinOf(h.v, h.stack.Name, hash, r.Container)
		}
	}
	return ""
}

// setDigest gives a container of a spec a digest. That does not make a one-time job run again.
func setDigest(spec *manifest.Service, c *manifest.Container, digest string) {
	switch {
	case !deployment.IsOneTimeJob(spec):
		c.Digest = digest
	case digest == c.Digest:
		c.NextDigest = ""
	default:
		c.NextDigest = digest
	}
}

// workingSpec returns the applied spec of a service, or the one that it runs if the deployment has ended without it.
func workingSpec(v *state.View, s *state.Stack, name string) string {
	want := lookup.Release(v, s.Applied).Services[name]
	svc := lookup.Service(v, state.ServiceKey(s.Name, name))
	isLeftOut := svc.Bad == want || s.Outcome.Kind == state.RolledBack || deployment.IsUndoneEarlier(s, name, want)
	if isLeftOut {
		return cmp.Or(svc.Target, want)
	}
	return cmp.Or(want, svc.Target)
}

// WithDigestsOf returns a rendered stack whose tags have the digests that they ran with in an earlier release.
func WithDigestsOf(v *state.View, rendered *manifest.Stack, release string) manifest.Stack {
	next := *rendered
	next.Services = slices.Clone(next.Services)
	for i := range next.Services {
		spec := &next.Services[i]
		hash := lookup.ReleaseByHash(v, release).Services[spec.Name]
		spec.Containers = slices.Clone(spec.Containers)
		for k := range spec.Containers {
			c := &spec.Containers[k]
			adoptBuilds(v.ServiceSpec(hash).Container(c.Name), c)
			ran := PinOf(v, next.Name, hash, c.Name)
			inherited := cmp.Or(c.RefreshedDigest(), CurrentDigest(v, next.Name, spec.Name, c), ran)
			if ran != "" && ran != inherited && IsRefreshable(c) && isSameTag(v.ServiceSpec(hash).Container(c.Name), c) {
				setDigest(spec, c, ran)
			}
		}
	}
	return next
}
