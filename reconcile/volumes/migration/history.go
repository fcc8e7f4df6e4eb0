package migration

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reads from the history of a stack which of two images is the newer one: that which first appears later.

// ImageChange is a deployment that has given services other images than those that had worked before it.
type ImageChange struct {
	From    state.Outcome // with the release that worked
	To      state.Outcome
	IsNewer bool // otherwise it is a revert or a rollback
}

// timeline returns the deployments of a stack, oldest first.
func timeline(stack *state.Stack) []state.Outcome {
	all := append([]state.Outcome{stack.Outcome}, stack.History...)
	slices.Reverse(all)
	return all
}

// firstAppearance returns the index of the first deployment in which a service has some images, or -1.
func firstAppearance(v *state.View, all []state.Outcome, service, images string) int {
	return slices.IndexFunc(all, func(o state.Outcome) bool {
		return imagesOf(v.ServiceSpec(lookup.ReleaseByHash(v, o.Release).Services[service])) == images
	})
}

// IsOlderImage reports whether a service that has had the images of a spec got some others only after them.
func IsOlderImage(v *state.View, stack string, spec *manifest.Service, others string) bool {
	all := timeline(lookup.Stack(v, stack))
	return firstAppearance(v, all, spec.Name, imagesOf(spec)) < firstAppearance(v, all, spec.Name, others)
}

// ImageChanges returns the changes of the services that matter, newest first.
func ImageChanges(v *state.View, stack *state.Stack, matters func(*manifest.Service) bool) (changes []ImageChange) {
	all := timeline(stack)
	var from state.Outcome
	for _, o := range all {
		next, isChanged := ImageChange{From: from, To: o}, false
		release := lookup.ReleaseByHash(v, o.Release)
		for _, name := range release.Names() {
			spec := v.ServiceSpec(release.Services[name])
			old := imagesOf(v.ServiceSpec(lookup.ReleaseByHash(v, from.Release).Services[name]))
			if old != "" && old != imagesOf(spec) && matters(spec) {
				isChanged = true
				next.IsNewer = next.IsNewer || firstAppearance(v, all, name, old) < firstAppearance(v, all, name, imagesOf(spec))
			}
		}
		if isChanged {
			changes = append(changes, next)
		}
		if working := o.WorkingRelease(); working != "" {
			from = o
			from.Release = working
		}
	}
	slices.Reverse(changes)
	return changes
}
