package volumes

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Users returns the sorted keys of the services, and the sorted IDs of the remaining tasks, that use a volume. A
// service counts while Git, its applied release, or a version that it runs or can roll back to mounts the volume.
func Users(v *state.View, key string) (services, tasks []string) {
	e, ok := v.Volumes.Get(key)
	if !ok {
		return nil, nil
	}
	for _, t := range data.TasksUsing(v, e.Value) {
		tasks = append(tasks, t.ID)
	}
	return data.ServicesUsing(v, e.Value), tasks
}

// IsUsed reports whether [Users] would return anything. It is quick for a volume that its stack uses.
func IsUsed(v *state.View, vol state.Volume) bool {
	if st := v.Stacks.Ref(vol.Stack); st != nil && len(data.StackServicesUsing(v, &st.Value, vol)) > 0 {
		return true
	}
	return len(data.ServicesUsing(v, vol)) > 0 || len(data.TasksUsing(v, vol)) > 0
}

// ServicesNeeding returns those services of [Users] that would start on this copy. It leaves out slots that were
// scaled away, and global services that the node no longer qualifies for.
func ServicesNeeding(v *state.View, vol state.Volume) []string {
	cache := nodes.NewCache(v)
	return slices.DeleteFunc(data.ServicesUsing(v, vol), func(key string) bool {
		svc, _ := v.Services.Get(key)
		spec := v.FindSpec(svc.Value.Target)
		switch {
		case spec == nil:
			return false
		case spec.IsGlobal():
			return !cache.MeetsConstraints(spec, vol.Node)
		}
		return spec.Name == vol.Service && vol.Slot > max(1, svc.Value.Replicas(spec))
	})
}

// MountsVolume reports whether a task with a spec uses a volume of its node.
func MountsVolume(t state.Task, spec *manifest.Service, vol state.Volume) bool {
	return !data.IsOfOtherSlot(vol, t.Service, t.Slot) && data.UsesVolume(t.Stack, spec, vol)
}

// Unrecorded returns the local data that has no record, although a task runs on it and is not being replaced.
func Unrecorded(v *state.View) (volumes []state.Volume) {
	seen := map[string]bool{}
	for id, e := range v.Tasks.All() {
		t, spec, r := &e.Value, v.Specs.Ref(e.Value.Spec), v.Reports.Ref(id)
		if t.Desired != state.DesiredRun || spec == nil || r == nil || !r.Value.Running() {
			continue
		}
		for _, vol := range volumesOfTask(data.StackOfTask(v, t), t, &spec.Value.Service, r.Value.Volumes) {
			if key := data.CopyKey(vol); v.Volumes.Ref(key) == nil && !seen[key] && staysOnItsNode(v, t) {
				volumes, seen[key] = append(volumes, vol), true
			}
		}
	}
	return volumes
}

// volumesOfTask returns the records of a task's local data. imageVolumes is [state.Report.Volumes].
func volumesOfTask(
	stack *manifest.Stack, t *state.Task, spec *manifest.Service, imageVolumes map[string][]string,
) (volumes []state.Volume) {
	for container, m := range data.LocalMounts(stack, spec) {
		volumes = append(volumes, data.VolumeOf(stack, t, container, m))
	}
	for i := range spec.Containers {
		c := &spec.Containers[i]
		for _, m := range c.Mounts {
			if spec.Backup.IncludesReadOnly(m) { // a backup needs a record
				volumes = append(volumes, data.VolumeOf(stack, t, c.Name, m))
			}
		}
		for _, target := range imageVolumes[c.Name] {
			if data.MountAt(c, target) == nil && len(c.VolumesFrom) == 0 { // otherwise it may be another task's
				volumes = append(volumes, data.VolumeOf(stack, t, c.Name, manifest.Mount{Kind: manifest.MountAnonymous, Target: target}))
			}
		}
	}
	return volumes
}

// staysOnItsNode reports whether a task's node is reachable, and no replacement is planned for the task.
func staysOnItsNode(v *state.View, t *state.Task) bool {
	for id, e := range v.TasksIn(state.SlotKey(t.Key(), t.Slot)) {
		if id != t.ID && e.Value.Desired != state.DesiredStop {
			return false
		}
	}
	svc, _ := v.Services.Get(t.Key())
	return svc.Value.Target == t.Spec && !svc.Value.Removing && !nodes.IsLost(v, t.Node)
}

// HasVolumes reports whether any volume is recorded for a stack.
func HasVolumes(v *state.View, stack string) bool {
	for _, e := range v.Volumes.All() {
		if e.Value.Stack == stack {
			return true
		}
	}
	return false
}

// HasFoundData reports whether a mount is an external volume whose data some node has reported.
func HasFoundData(v *state.View, stack *manifest.Stack, m manifest.Mount) bool {
	for id := range v.Nodes.All() {
		if found, _ := state.FoundVolumes.OnNode(id).Get(v, state.FoundVolumesName); found.Value.HasData[m.Source] {
			return IsExternal(stack, m)
		}
	}
	return false
}

// IsExternal reports whether a mount is a volume that its stack declares as external.
func IsExternal(stack *manifest.Stack, m manifest.Mount) bool {
	return m.Kind == manifest.MountVolume &&
		slices.ContainsFunc(stack.Volumes, func(v manifest.Volume) bool { return v.Name == m.Source && v.External })
}
