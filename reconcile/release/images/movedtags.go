package images

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file makes an image that is named after a Git tag a new one when that tag moves.

// MarkMovedTags sets the TagCommit of each container of a stack that was rendered at a revision. tagged lists the images
// whose name has its tag. It replaces next.Services instead of modifying its elements.
func MarkMovedTags(v *state.View, next *manifest.Stack, rev manifest.Revision, tagged []string) {
	s := lookup.Stack(v, next.Name)
	known := append([]state.Outcome{{Revision: s.Wanted.Revision, Release: s.Wanted.Release}, s.Outcome}, s.History...)
	if at := slices.IndexFunc(known, func(o state.Outcome) bool {
		return o.Revision.Commit == rev.Commit && v.Releases.Has(o.Release)
	}); at >= 0 {
		known = known[at:] // a commit keeps what it got when it arrived
	}
	for i, spec := range next.Services {
		for k := range spec.Containers {
			c := &spec.Containers[k]
			was, at := lastUse(v, known, spec.Name, c)
			commit := was.TagCommit
			if hasMoved := at.Ref == rev.Ref && at.Commit != rev.Commit; hasMoved && slices.Contains(tagged, c.Image) {
				commit = rev.Commit
			}
			if commit != c.TagCommit && IsRefreshable(c) {
				next.Services = slices.Clone(next.Services)
				next.Services[i].Containers = slices.Clone(next.Services[i].Containers)
				next.Services[i].Containers[k].TagCommit = commit
			}
		}
	}
}

// lastUse returns a container as it was in the first of the deployments that had its image, or zero values.
func lastUse(
	v *state.View, deployments []state.Outcome, service string, c *manifest.Container,
) (*manifest.Container, manifest.Revision) {
	for _, o := range deployments {
		was := v.ServiceSpec(lookup.ReleaseByHash(v, o.Release).Services[service]).Container(c.Name)
		if was != nil && was.Image == c.Image {
			return was, o.Revision
		}
	}
	return &manifest.Container{}, manifest.Revision{}
}

// noteUnmoved names the images that have kept their digest although their Git tag has moved, or returns the zero value.
func noteUnmoved(v *state.View, s *state.Stack) state.Reason {
	var unchanged []string
	applied := lookup.Release(v, s.Applied)
	for _, name := range applied.Names() {
		from, to := lookup.Release(v, s.Stable).Services[name], applied.Services[name]
		for _, c := range v.ServiceSpec(to).Containers {
			was := v.ServiceSpec(from).Container(c.Name)
			hasMoved := was != nil && was.Image == c.Image && was.TagCommit != c.TagCommit
			if digest := PinOf(v, s.Name, to, c.Name); hasMoved && digest != "" && digest == PinOf(v, s.Name, from, c.Name) {
				unchanged = append(unchanged, c.Image)
			}
		}
	}
	if len(unchanged) == 0 || s.Pinned != nil {
		return state.Reason{}
	}
	slices.Sort(unchanged)
	return plan.Reasonf(catalog.ImageEarlierDigest, "the tag %s has moved, but the image %s is unchanged",
		s.Applied.Revision.Ref, state.ListSome(slices.Compact(unchanged))).
		Advise("once CI has pushed it again, run `gitopsctl refresh %s`", s.Name)
}
