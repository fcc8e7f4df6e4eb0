package converge

import (
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// IsOneOff reports whether a task is that of `gitopsctl run`. It has the stack, service and slot whose data it uses,
// but its ID is not among those of the service, so no rollout counts it and it gets no traffic.
func IsOneOff(t *state.Task) bool { return t.Why.ID == catalog.TaskOneOff }
