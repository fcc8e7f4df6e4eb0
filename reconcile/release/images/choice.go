package images

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file chooses the digests that policy evaluates, and that then start.

// Choice is the image of a container whose default user matters.
type Choice struct {
	Container *manifest.Container
	Digest    string // empty if the tag must be looked up
	Current   string // what the service runs for this tag so far
	PinKey    string // where to pin the digest; empty if the container has its own
}

// Choose gives each container its own digest, or else that of the same tag in its stack. The stack must have the secrets
// and the refreshed digests with which it is stored.
func Choose(v *state.View, stack *manifest.Stack) (choices []Choice) {
	for i := range stack.Services {
		spec := &stack.Services[i]
		hash := manifest.Hash(spec)
		for k := range spec.Containers {
			c := &spec.Containers[k]
			choice := Choice{Container: c, Current: CurrentDigest(v, stack.Name, spec.Name, c)}
			if choice.Digest = OwnDigest(v, stack.Name, spec, hash, c); choice.Digest == "" {
				choice.PinKey = PinKey(stack.Name, hash, c.Name)
			}
			choices = append(choices, choice)
		}
	}
	var needed []Choice
	for _, choice := range choices {
		c := choice.Container
		needsUser := c.User == ""
		for _, other := range choices {
			if !isSameTag(other.Container, c) {
				continue
			}
			if FollowsTag(c) { // it passes its digest on to the jobs that it awaits
				needsUser = needsUser || other.Container.User == ""
			} else {
				choice.Digest = cmp.Or(choice.Digest, other.Digest)
			}
		}
		if needsUser && !c.IsBuilt() { // the tag of a built image may name an earlier build
			needed = append(needed, choice)
		}
	}
	return needed
}

// OwnDigest returns the digest that a container has once its spec is the target, or "" if its tag would be resolved.
func OwnDigest(v *state.View, stack string, spec *manifest.Service, hash string, c *manifest.Container) string {
	s := lookup.Stack(v, stack)
	svc := lookup.Service(v, state.ServiceKey(stack, spec.Name))
	old := v.ServiceSpec(svc.Target)
	pinned := cmp.Or(PinOf(v, stack, hash, c.Name), c.RefreshedDigest())
	current := CurrentDigest(v, stack, spec.Name, c)
	applied := lookup.Release(v, s.Applied).Services[spec.Name]
	accepted := []string{applied, svc.Stable}
	if s.Wanted.Decision == state.DecisionAccepted {
		accepted = append(accepted, lookup.ReleaseByHash(v, s.Wanted.Release).Services[spec.Name])
	}
	isRestored := s.Pinned != nil && hash == applied && pinned != ""
	resolvesAgain := ResolvesAgain(old, spec, c) || current == "" && DropsDigest(old.Container(c.Name), c)
	switch _, written, _ := strings.Cut(c.Image, "@"); {
	case written != "":
		return written
	case c.RefreshedDigest() != "", hash == svc.Target, isRestored:
		return pinned
	case resolvesAgain && !slices.Contains(accepted, hash): // any pin is from an earlier deployment
		return ""
	case resolvesAgain:
		return pinned
	}
	return cmp.Or(current, pinned)
}

// NextDigest returns the digest that a container of a new spec would get, or "" if its tag would be resolved.
func NextDigest(v *state.View, stack string, spec *manifest.Service, c *manifest.Container) string {
	return OwnDigest(v, stack, spec, manifest.Hash(spec), c)
}
