package reconcile

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// VolumeUsers returns the sorted keys of the services, and the sorted IDs of the remaining tasks, that use a volume. A
// service counts while Git, its applied release, or a version that it runs or can roll back to mounts the volume.
func VolumeUsers(v *state.View, key string) (services, tasks []string) {
	e, ok := v.Volumes.Get(key)
	if !ok {
		return nil, nil
	}
	for _, t := range data.TasksUsing(v, e.Value) {
		tasks = append(tasks, t.ID)
	}
	return data.ServicesUsing(v, e.Value), tasks
}

// IsVolumeUsed reports whether [VolumeUsers] would return anything. It is quick for a volume that its stack uses.
func IsVolumeUsed(v *state.View, vol state.Volume) bool {
	if st := v.Stacks.Ref(vol.Stack); st != nil && len(data.StackServicesUsing(v, &st.Value, vol)) > 0 {
		return true
	}
	return len(data.ServicesUsing(v, vol)) > 0 || len(data.TasksUsing(v, vol)) > 0
}

// ServicesNeeding returns those services of [VolumeUsers] that would start on this copy. It leaves out slots that were
// scaled away, and global services that the node no longer qualifies for.
func ServicesNeeding(v *state.View, vol state.Volume) []string {
	d := &decision{v: v}
	return slices.DeleteFunc(data.ServicesUsing(v, vol), func(key string) bool {
		svc, _ := v.Services.Get(key)
		spec, known := d.spec(svc.Value.Target)
		switch {
		case !known:
			return false
		case spec.IsGlobal():
			return !d.meetsConstraints(spec, vol.Node)
		}
		return spec.Name == vol.Service && vol.Slot > max(1, svc.Value.Replicas(spec))
	})
}

// VolumeName names the data of a mount within its kind: a named volume by its real name, an anonymous one by its
// container's slot and target, a data path by stack and path, a bind by its path.
func VolumeName(stack, container string, slot int, m manifest.Mount) string {
	return data.VolumeName(stack, container, slot, m)
}

// SlotVolumes returns the name prefix of a container's anonymous volumes in a slot.
func SlotVolumes(stack, container string, slot int) string {
	return data.SlotVolumes(stack, container, slot)
}
