package deployment

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// NormalStart is how long a program may take to serve, if nothing shows that it needs longer.
const NormalStart = 45 * time.Second

// HasRolledBackAny reports whether the current deployment has rolled back the stack or any of its services.
func HasRolledBackAny(v *state.View, s *state.Stack) bool {
	return WentBack(*s) || lookup.HasService(v, s.Name, func(svc *state.Service) bool { return HasJustFailed(s, svc) })
}

// HasRolledBackAll reports whether that has left no service on its new version.
func HasRolledBackAll(v *state.View, s *state.Stack) bool {
	return WentBack(*s) || s.Stable != nil && HasRolledBackAny(v, s) && len(StillNew(v, s)) == 0
}
