package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// VolumeName names the data of a mount within its kind: a named volume by its real name, an anonymous one by its
// container's slot and target, a data path by stack and path, a bind by its path.
func VolumeName(stack, container string, slot int, m manifest.Mount) string {
	return data.VolumeName(stack, container, slot, m)
}

// SlotVolumes returns the name prefix of a container's anonymous volumes in a slot.
func SlotVolumes(stack, container string, slot int) string {
	return data.SlotVolumes(stack, container, slot)
}
