package data

import (
	"iter"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A work copy is a node's writable copy of a repository path. It differs from other volumes in one way: its record is
// created by the first write, not with the first task.

// WorkCopies yields the mounts of work copies, with their containers.
func WorkCopies(spec *manifest.Service) iter.Seq2[string, manifest.Mount] {
	return matchingMounts(spec, func(m manifest.Mount) bool { return m.Checkout })
}

// MountKey returns the home key of a mount that all slots share.
func MountKey(stack string, m manifest.Mount) string {
	return Key(m.VolumeKind(), VolumeName(stack, "", 0, m))
}

// WrittenCopy returns a copy of the data with a home key that may have writes, or nil.
func WrittenCopy(v *state.View, key string) *state.Volume {
	for _, node := range RecordedCopies(v, key) {
		if vol := CopyOn(v, node, key); !vol.Unwritten {
			return vol
		}
	}
	return nil
}

// writtenCopy is [WrittenCopy] with an index.
func (l *Locator) writtenCopy(key string) *state.Volume { return l.firstWritten(l.copiesOf(key), key) }

func (l *Locator) firstWritten(nodes []string, key string) *state.Volume {
	for _, node := range nodes {
		if vol := l.plannedCopy(node, key); !vol.Unwritten {
			return vol
		}
	}
	return nil
}

// Stored is [Mounts] without the work copies to which nothing was written.
func Stored(v *state.View, stack *manifest.Stack, spec *manifest.Service, imageVolumes map[string][]string) []Mount {
	return slices.DeleteFunc(Mounts(stack, spec, imageVolumes), func(m Mount) bool { return !m.isStored(v) })
}

func (m Mount) isStored(v *state.View) bool {
	return m.Kind != manifest.DataWorkCopy || WrittenCopy(v, m.workCopy) != nil
}

// MaxReplicas returns how many tasks a replicated service has, or can be scaled to.
func MaxReplicas(spec *manifest.Service) int {
	if spec.Autoscale == nil {
		return spec.Replicas
	}
	_, most := spec.Autoscale.Bounds()
	return most
}

// HasOneReplica reports whether a service that is no job has at most one task.
func HasOneReplica(spec *manifest.Service) bool {
	return !spec.IsGlobal() && !spec.Job() && MaxReplicas(spec) <= 1
}

// workCopyKeys returns the home keys of the work copies that tie a slot to a node.
func (s Service) workCopyKeys(spec *manifest.Service, slot int) (keys []string) {
	for _, m := range WorkCopies(spec) {
		key := MountKey(s.Stack, m)
		nodes := s.copiesOf(key)
		hasOwnBackup := spec.Backup != nil && !spec.Backup.Default
		isProtected := (hasOwnBackup || spec.Standby != nil) && MaxReplicas(spec) <= 1
		if len(nodes) == 0 || !isProtected && s.writtenCopy(key) == nil {
			continue
		}
		mustSpread := slot > 1 && spec.Placement.MaxPerNode > 0 && s.lastCopy(key, slot) == ""
		if !mustSpread && !s.runsOnOwnFiles(slot, key, nodes) {
			keys = append(keys, key)
		}
	}
	return keys
}

// runsOnOwnFiles reports whether a slot was placed before the first write, and on another node than those that have it.
func (s Service) runsOnOwnFiles(slot int, key string, nodes []string) bool {
	t := CurrentTask(s.v, state.SlotKey(s.Key, slot))
	if t == nil || t.Desired == state.DesiredStop || slices.Contains(nodes, t.Node) {
		return false
	}
	spec := s.v.FindSpec(t.Spec)
	return spec != nil && !spec.Job() && UsesVolume(s.Stack, spec, *s.plannedCopy(nodes[0], key))
}
