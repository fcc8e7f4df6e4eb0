package migration

import "github.com/gitopsd/gitopsd/reconcile/state"

// HasNewImage reports whether a task has an image that the stable spec of its service lacks.
func HasNewImage(v *state.View, t state.Task, svc *state.Service) bool {
	return hasAnyNewImage(v, t, svc.Stable)
}
