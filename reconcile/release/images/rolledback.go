package images

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file says which digests a stack has been rolled back from. A refresh leaves them out, until a retry or an unpin.

// RolledBack returns the latest such digest of each container.
func RolledBack(v *state.View, s *state.Stack) []state.Refresh {
	return withRemembered(v, s, Failed(v, s))
}

// Failed returns the digests that a retry of the stack would deploy again.
func Failed(v *state.View, s *state.Stack) []state.Refresh { return findFailed(v, s, IsRefreshable) }

// Remember records the rolled-back digests of refreshes in a stack, whose next release would otherwise forget them.
func Remember(v *state.View, s *state.Stack) {
	s.RolledBackImages = withRemembered(v, s, findFailed(v, s, func(c *manifest.Container) bool { return c.Digest != "" }))
}

// withRemembered adds the recorded digests of the other containers, unless they have left Git or work by now.
func withRemembered(v *state.View, s *state.Stack, failed []state.Refresh) (all []state.Refresh) {
	for _, r := range s.RolledBackImages {
		svc := lookup.Service(v, state.ServiceKey(s.Name, r.Service))
		isReplaced := slices.ContainsFunc(failed, func(other state.Refresh) bool {
			return other.Service == r.Service && other.Container == r.Container
		})
		works := s.Pinned == nil && svc.Stable == svc.Target && PinOf(v, s.Name, svc.Stable, r.Container) == r.Digest
		if svc.Target != "" && !isReplaced && !works {
			all = append(all, r)
		}
	}
	return append(all, failed...)
}

func findFailed(v *state.View, s *state.Stack, isSelected func(*manifest.Container) bool) (all []state.Refresh) {
	add := func(failed, kept string) {
		spec := v.ServiceSpec(failed)
		for i := range spec.Containers {
			c := &spec.Containers[i]
			digest := PinOf(v, s.Name, failed, c.Name)
			if digest != "" && isSelected(c) && digest != PinOf(v, s.Name, kept, c.Name) {
				all = append(all, state.Refresh{Service: spec.Name, Container: c.Name, Image: c.Image, Digest: digest})
			}
		}
	}
	if s.IsRollback() && len(s.History) > 0 {
		left := lookup.ReleaseByHash(v, s.History[0].Release)
		for _, name := range left.Names() {
			add(left.Services[name], lookup.Release(v, s.Applied).Services[name])
		}
	}
	for _, e := range v.Services.Below(s.Name + "/") {
		if svc := &e.Value; svc.Bad != "" && !svc.Along {
			add(svc.Bad, svc.Target)
		}
	}
	return all
}

func isRolledBack(all []state.Refresh, image, digest string) bool {
	return slices.ContainsFunc(all, func(r state.Refresh) bool { return r.Image == image && r.Digest == digest })
}

// HasRolledBackDigest reports whether a refresh has brought a digest that the stack was rolled back from.
func HasRolledBackDigest(v *state.View, s *state.Stack, refresh state.Trigger) bool {
	references := strings.Split(refresh.Digests, ", ")
	return slices.ContainsFunc(RolledBack(v, s), func(r state.Refresh) bool {
		return slices.Contains(references, r.Image+"@"+r.Digest)
	})
}

// mayResolveRolledBack reports whether a tag may still point to a digest that a refresh was rolled back from.
func mayResolveRolledBack(s *state.Stack, image string) bool {
	return slices.ContainsFunc(s.RolledBackImages, func(r state.Refresh) bool { return r.Image == image })
}

// keepWorkingDigest returns the change that pins the stable digest, if a task that was only prepared to resolve its tag
// has found one that was rolled back.
func keepWorkingDigest(v *state.View, t *rollout.Task, container string) state.Item {
	c := v.ServiceSpec(t.Spec).Container(container)
	rolledBack := lookup.Stack(v, t.Stack).RolledBackImages
	if c == nil || t.Why.ID != ReasonResolving || !isRolledBack(rolledBack, c.Image, t.Report.Images[container]) {
		return nil
	}
	working := PinOf(v, t.Stack, lookup.Service(v, t.Key()).Stable, container)
	if working == "" {
		return nil
	}
	return state.Item{state.Set(PinKey(t.Stack, t.Spec, container), state.Image{Ref: c.Image, Digest: working})}
}
