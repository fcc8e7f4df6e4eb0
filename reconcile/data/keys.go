package data

import (
	"cmp"
	"path"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Key is a volume's key without the node.
func Key(kind manifest.MountKind, name string) string {
	return strings.TrimPrefix(state.VolumeKey("", kind, name), "/")
}

// CopyKey is the key of a node's copy in the volume table.
func CopyKey(vol state.Volume) string { return state.VolumeKey(vol.Node, vol.Kind, vol.Name) }

// ParseCopyKey returns what a key says about a volume, whose record may be gone.
func ParseCopyKey(id string) state.Volume {
	node, rest, _ := strings.Cut(id, "/")
	kind, name, _ := strings.Cut(rest, "/")
	return state.Volume{Node: node, Kind: manifest.MountKind(kind), Name: name}
}

// HomeKey names the data whose copies are compared with each other. A container's anonymous volumes count as one.
func HomeKey(vol state.Volume) string {
	key := Key(vol.Kind, vol.Name)
	if parts := strings.SplitN(key, "/", 4); vol.Kind == manifest.MountAnonymous && len(parts) == 4 {
		return key[:len(key)-len(parts[3])]
	}
	return key
}

// VolumeName names the data of a mount within its kind: a named volume by its real name, an
// anonymous one by its container's slot and target, a data path by stack and path, a bind by its
// path.
func VolumeName(stack, container string, slot int, m manifest.Mount) string {
	switch m.Kind {
	case manifest.MountAnonymous:
		if service, name, isNamed := strings.Cut(m.Source, "/"); isNamed {
			return SlotVolumes(stack, service, cmp.Or(m.Slot, slot)) + name
		}
		return strings.TrimSuffix(SlotVolumes(stack, container, slot), "/") + m.Target
	case manifest.MountData, manifest.MountContent:
		return stack + "/" + m.Source
	}
	return m.Source
}

// VolumeOf returns the record of the data that a container of a task mounts.
func VolumeOf(stack *manifest.Stack, t *state.Task, container string, m manifest.Mount) state.Volume {
	name := VolumeName(t.Stack, container, t.Slot, m)
	vol := state.Volume{Name: name, Kind: m.Kind, Stack: t.Stack, Node: t.Node, Own: IsOwned(stack, m)}
	if m.Kind == manifest.MountAnonymous {
		vol.Service = t.Service
		vol.Slot = cmp.Or(m.Slot, t.Slot)
		if m.Slot > 0 { // it belongs to another service
			vol.Service, _, _ = strings.Cut(m.Source, "/")
		}
	}
	return vol
}

// SlotVolumes returns the name prefix of a container's anonymous volumes in a slot.
func SlotVolumes(stack, container string, slot int) string {
	return stack + "/" + container + "." + strconv.Itoa(slot) + "/"
}

// IsHostPath reports whether a home key names a writable host path.
func IsHostPath(key string) bool { return strings.HasPrefix(key, string(manifest.MountBind)+"/") }

// IsPathKind reports whether data of this kind is a directory below the stack's data root. Such paths can be nested.
func IsPathKind(kind manifest.MountKind) bool {
	return kind == manifest.MountData || kind == manifest.MountContent
}

// IsWithin reports whether a path equals dir or is inside it. Unlike for [manifest.IsWithin], nothing is inside "/": a
// monitor that mounts the whole host shares no data.
func IsWithin(name, dir string) bool {
	name, dir = path.Clean(name), path.Clean(dir)
	return name == dir || strings.HasPrefix(name, dir+"/")
}
