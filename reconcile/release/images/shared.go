package images

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the services of a stack that run one program, and therefore roll back together.

// MovingWith returns the other services that the applied release moves from the same image to the same new one as a
// service. Jobs, and services that declare how they roll back, move with none.
func MovingWith(v *state.View, s *state.Stack, service string) []string {
	from := lookup.Release(v, deployment.LastWorking(s))
	to := lookup.Release(v, s.Applied)
	isMoving := func(name string) bool {
		old, next := v.FindSpec(from.Services[name]), v.FindSpec(to.Services[name])
		return old != nil && next != nil && !old.Job() && followsDefaultRollback(next) &&
			HasOtherImage(v, s.Name, from.Services[name], to.Services[name])
	}
	if to.Stack.RollbackStack || !isMoving(service) {
		return nil
	}
	sharesImage := func(release *state.Release, name string) bool {
		return IsSameImage(v, s.Name, v.ServiceSpec(release.Services[service]).Main(), v.ServiceSpec(release.Services[name]).Main())
	}
	return slices.DeleteFunc(to.Names(), func(name string) bool {
		return name == service || !isMoving(name) || !sharesImage(from, name) || !sharesImage(to, name)
	})
}

func followsDefaultRollback(spec *manifest.Service) bool {
	return !spec.Job() && !spec.RollsBackAlone && spec.Update.FailureAction == ""
}

// HasOtherImage reports whether the main containers of two stored specs differ in their images.
func HasOtherImage(v *state.View, stack, from, to string) bool {
	old, next := v.ServiceSpec(from).Main(), v.ServiceSpec(to).Main()
	if ran, digest := PinOf(v, stack, from, old.Name), PinOf(v, stack, to, next.Name); ran != "" && digest != "" && ran != digest {
		return true
	}
	return !IsSameImage(v, stack, old, next)
}
