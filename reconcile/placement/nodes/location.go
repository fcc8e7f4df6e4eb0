package nodes

import (
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file says on which nodes a service or a stack is.

// OfService returns the sorted IDs of the nodes on which a service runs. Without a task, these are the nodes on which
// it was stopped, or to which it is confined. A node that has not joined has its name in place of an ID. The result is
// empty if nothing tells.
func OfService(v *state.View, key string) []string {
	var ids []string
	for _, e := range v.TasksOf(key) {
		if e.Value.Desired != state.DesiredStop {
			ids = append(ids, e.Value.Node)
		}
	}
	svc := lookup.Service(v, key)
	if len(ids) == 0 {
		ids = slices.Sorted(maps.Values(svc.StoppedOn))
	}
	if spec := v.FindSpec(svc.Target); len(ids) == 0 && spec != nil {
		ids = confinesOf(v, spec)
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

func confinesOf(v *state.View, spec *manifest.Service) []string {
	if !spec.IsConstrained() {
		return nil
	}
	ids := NewCache(v).MatchingNodes(spec)
	if len(ids) == 0 && spec.Node != "" {
		return []string{spec.Node}
	}
	return ids
}

// IsServiceOff reports whether all nodes of a service are absent.
func IsServiceOff(v *state.View, key string) bool { return areAbsent(v, OfService(v, key)) }

// IsStackOff reports whether all nodes of a stack's services are absent.
func IsStackOff(v *state.View, stack string) bool {
	listed := v.ListedNode(lookup.Stack(v, stack))
	isOff := listed != "" && !v.HasReachableNode(listed) // it may have no service yet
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
