package nodes

import (
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file says on which nodes a service or a stack is.

// OfService returns the sorted IDs of the nodes on which a service runs. Without a task, these are the nodes on which
// it was stopped, or to which its constraints confine it. The result is empty if nothing tells.
func OfService(v *state.View, key string) []string {
	var ids []string
	for _, e := range v.TasksOf(key) {
		if e.Value.Desired != state.DesiredStop {
			ids = append(ids, e.Value.Node)
		}
	}
	svc := lookup.Service(v, key)
	if len(ids) == 0 {
		ids = slices.Collect(maps.Values(svc.StoppedOn))
	}
	if spec := v.FindSpec(svc.Target); len(ids) == 0 && spec != nil && len(spec.Placement.Constraints) > 0 {
		ids = NewCache(v).MatchingNodes(spec)
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// IsServiceOff reports whether all nodes of a service are absent.
func IsServiceOff(v *state.View, key string) bool { return areAbsent(v, OfService(v, key)) }

// IsStackOff reports whether all nodes of a stack's services are absent.
func IsStackOff(v *state.View, stack string) bool {
	isOff := false
	for key := range v.Services.Below(stack + "/") {
		ids := OfService(v, key)
		if len(ids) > 0 && !areAbsent(v, ids) {
			return false
		}
		isOff = isOff || len(ids) > 0
	}
	return isOff
}

func areAbsent(v *state.View, ids []string) bool {
	return len(ids) > 0 && !slices.ContainsFunc(ids, func(id string) bool { return !IsAbsent(v, id) })
}
