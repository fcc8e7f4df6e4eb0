package coverage

import (
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// hostPathUsers returns the keys of the services that must stop for an operation on a host path of a part: those that
// can write to it, also through its parent, and for a restore those that would keep seeing the replaced files. A mount
// of a system directory such as / is taken for that of a monitor. See also [UnstoppedWriters].
func hostPathUsers(v *state.View, op *volumes.Operation, part volumes.Part, vol state.Volume) []string {
	host := realPath(v, vol.Node, part.HostPaths[vol.Name])
	sparesParents := op.SparesParents()
	isAffected := func(declarations *manifest.Stack, spec *manifest.Service) bool {
		for _, m := range MountsOf(spec) {
			other := realPath(v, vol.Node, declarations.HostPathOf(m.Kind, m.Source))
			if other == "" {
				continue
			}
			rel, isInside := volumes.PathInside(other, host)
			isSaved := other == host || isInside && !volumes.IsWithinAny(rel, part.LeftOut[vol.Name])
			isSpared := sparesParents && declarations.Name != op.Stack
			isAround := manifest.IsWithin(host, other) && !volumes.IsUnsavedPath(other) && !isSpared
			if isSaved && op.Kind == volumes.Restore || (isSaved || isAround) && !m.ReadOnly {
				return true
			}
		}
		return false
	}
	keys := map[string]bool{}
	for stack := range v.Stacks.All() {
		for _, m := range MembersOf(v, stack) {
			if isAffected(&m.Release.Stack, m.Spec) {
				keys[m.Key()] = true
			}
		}
	}
	for key, e := range v.Services.All() { // it may run, or return to, another version than the applied one
		stack, _, _ := strings.Cut(key, "/")
		_, rel := Applied(v, stack)
		if isAffected(&rel.Stack, v.ServiceSpec(e.Value.Target)) || isAffected(&rel.Stack, v.ServiceSpec(e.Value.Stable)) {
			keys[key] = true
		}
	}
	maps.DeleteFunc(keys, func(key string, _ bool) bool { return isOnOtherMachine(v, key, vol.Node) })
	for _, e := range v.Tasks.All() {
		if _, rel := Applied(v, e.Value.Stack); e.Value.Node == vol.Node && isAffected(&rel.Stack, v.ServiceSpec(e.Value.Spec)) {
			keys[e.Value.Key()] = true
		}
	}
	return state.Keys(keys)
}

// UnstoppedWriters returns the keys of those services for a part.
func UnstoppedWriters(v *state.View, op *volumes.Operation, part volumes.Part) (keys []string) {
	for _, vol := range part.Volumes {
		if part.HostPaths[vol.Name] == "" || !op.SparesParents() || !op.Stops(part) {
			continue
		}
		stopped := hostPathUsers(v, op, part, vol)
		for _, key := range hostPathUsers(v, &volumes.Operation{Kind: volumes.Backup}, part, vol) {
			if !slices.Contains(stopped, key) && !slices.Contains(keys, key) {
				keys = append(keys, key)
			}
		}
	}
	return keys
}

// isOnOtherMachine reports whether the host paths of a service are those of another node than the given one.
func isOnOtherMachine(v *state.View, service, node string) bool {
	svc, _ := v.Services.Get(service)
	spec := v.ServiceSpec(svc.Value.Target)
	if !nodes.NewCache(v).MeetsConstraints(spec, node) {
		return IsLeaving(v, service, node) || IsGlobal(spec)
	}
	last, isKnown := state.Residences.Get(v, service)
	hasOneNode := isKnown && spec.Replicas <= 1 && spec.Autoscale == nil
	return hasOneNode && last.Value.Node != node && volumes.IsReachable(v, last.Value.Node) && !IsLeaving(v, service, last.Value.Node)
}

// IsOnlyRead reports whether a volume is a host path to which no service writes.
func IsOnlyRead(v *state.View, vol state.Volume) bool {
	return vol.Kind == manifest.MountBind && len(New(v).WritersOf(vol)) == 0
}

// UsersOf returns the keys of the services that use a volume or still have a task on it.
func UsersOf(v *state.View, vol state.Volume) []string {
	services, tasks := volumes.Users(v, volumes.Key(vol))
	for _, id := range tasks {
		services = append(services, v.Tasks.Ref(id).Value.Key())
	}
	slices.Sort(services)
	return slices.Compact(services)
}

// UsersIn returns the keys of the services that the operation stops for a volume of a part.
func UsersIn(v *state.View, op *volumes.Operation, part volumes.Part, vol state.Volume) []string {
	if part.IsShared {
		var keys []string
		for _, m := range New(v).SharedWriters(vol) {
			keys = append(keys, m.Key())
		}
		return keys
	}
	if part.HostPaths[vol.Name] != "" {
		return hostPathUsers(v, op, part, vol)
	}
	return UsersOf(v, vol)
}

// IsMountedReadOnly reports whether a volume is a host path that its users mount read-only. It stays behind in a move.
func IsMountedReadOnly(v *state.View, vol state.Volume) bool {
	if vol.Kind != manifest.MountBind {
		return false
	}
	writes := func(service string) bool {
		svc, _ := v.Services.Get(service)
		return slices.ContainsFunc(v.ServiceSpec(svc.Value.Target).Containers, func(c manifest.Container) bool {
			return slices.ContainsFunc(c.Mounts, func(m manifest.Mount) bool { return m.Source == vol.Name && !m.ReadOnly })
		})
	}
	users := UsersOf(v, vol)
	return len(users) > 0 && !slices.ContainsFunc(users, writes)
}

// TasksOf returns the tasks of some services.
func TasksOf(v *state.View, keys []string) (tasks []state.Task) {
	for _, key := range keys {
		for _, e := range v.TasksOf(key) {
			tasks = append(tasks, e.Value)
		}
	}
	return tasks
}
