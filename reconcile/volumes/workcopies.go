package volumes

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides when a node's writable copy of a repository path is a volume, and keeps it mounted afterward.

// RecordWorkCopy returns the changes that make the volume table match what a node has found in a work copy. A work copy
// that wasRecorded before has been moved away or forgotten, unless a task keeps running on it.
func RecordWorkCopy(v *state.View, found state.Volume, wasRecorded bool) state.Item {
	if v.Format < state.WorkCopyVolumeFormat { // a worker also runs under an older leader
		return nil
	}
	key := data.CopyKey(found)
	isMounted := slices.ContainsFunc(data.TasksUsing(v, found), func(t state.Task) bool {
		return t.Desired == state.DesiredRun && !lookup.Report(v, t.ID).HasFinished() && staysOnItsNode(v, &t)
	})
	e, isKnown := v.Volumes.Get(key)
	if !isKnown {
		isDue := isMounted || !wasRecorded && v.Stacks.Has(found.Stack)
		if found.Unwritten {
			isDue = isMounted && isProtectedEarly(v, found) && len(data.RecordedCopies(v, data.HomeKey(found))) == 0
		}
		if !isDue {
			return nil
		}
		return state.Item{state.Put(key, 0, found)}
	}
	next := e.Value
	next.Unwritten = next.Unwritten && found.Unwritten
	next.Orphan = next.Orphan && !isMounted
	switch {
	case next.Removing != nil:
	case next.Unwritten && !isProtectedEarly(v, next) && FindConflict(v, VolumeForget, "", next) == nil:
		return state.Item{state.Delete[state.Volume](key, e.Version)}
	case next != e.Value:
		return state.Item{state.Put(key, e.Version, next)}
	}
	return nil
}

// isProtectedEarly reports whether a work copy is a volume before its first write. Backups and standby copies then
// include that write, and a new cluster has a volume to restore. It must not keep a service from scaling or failing over.
func isProtectedEarly(v *state.View, vol state.Volume) bool {
	isBackedUp, hasStandby, allExclusive := false, false, true
	for _, e := range v.Services.Below(vol.Stack + "/") {
		spec := v.ServiceSpec(e.Value.Target)
		if !data.UsesVolume(vol.Stack, spec, vol) {
			continue
		}
		if spec.IsGlobal() || data.MaxReplicas(spec) > 1 {
			return false
		}
		isBackedUp = isBackedUp || IsInBackupPolicy(vol.Stack, spec, vol) && !spec.Backup.Default
		hasStandby = hasStandby || spec.Exclusive && lookup.Applied(v, vol.Stack).Stack.HasStandby
		allExclusive = allExclusive && spec.Exclusive
	}
	if hasStandby {
		return allExclusive
	}
	return isBackedUp
}

// isOutsideDump reports whether a volume is a work copy, and the service's backup is a dump of other data. A restore
// empties what a dump stands for, so a mounted configuration must stay out of it.
func isOutsideDump(spec *manifest.Service, vol state.Volume) bool {
	if !vol.Kind.IsWorkCopy() || spec.Backup.Consistency != manifest.ConsistencyDump {
		return false
	}
	return vol.Kind == manifest.VolumeWorkCopyFile || slices.ContainsFunc(spec.Main().Mounts, func(m manifest.Mount) bool {
		return m.Local() && !m.ReadOnly && !slices.Contains(spec.Backup.Exclude, m.Target)
	})
}

// OmittedFromBackup lists the container paths with data that a service's policy neither excludes nor has among the saved
// volumes.
func OmittedFromBackup(v *state.View, stack *manifest.Stack, spec *manifest.Service, saved []state.Volume) (paths []string) {
	for _, stored := range data.Stored(v, stack, spec, nil) {
		m := *data.MountAt(spec.Container(stored.Container), stored.Target)
		isSaved := slices.ContainsFunc(saved, func(vol state.Volume) bool {
			return vol.Kind == m.VolumeKind() && vol.Name == data.VolumeName(stack.Name, stored.Container, vol.Slot, m)
		})
		if !isSaved && spec.Backup != nil && !slices.Contains(spec.Backup.Exclude, m.Target) {
			paths = append(paths, m.Target)
		}
	}
	for i := 0; i < len(spec.Containers) && spec.Backup != nil && !spec.Backup.Default; i++ {
		for _, m := range spec.Containers[i].Nested {
			if !m.ReadOnly && !slices.Contains(spec.Backup.Exclude, m.Target) && !isBackedUp(v, stack.Name, m) {
				paths = append(paths, m.Target)
			}
		}
	}
	return paths
}

// isBackedUp reports whether a service with a backup policy mounts the data of a nested mount itself.
func isBackedUp(v *state.View, stack string, nested manifest.Mount) bool {
	isSame := func(m manifest.Mount) bool { return m.Kind == nested.Kind && m.Source == nested.Source && !m.ReadOnly }
	return lookup.HasService(v, stack, func(svc *state.Service) bool {
		spec := v.ServiceSpec(svc.Target)
		return spec.Backup != nil && lookup.HasMount(spec, isSame)
	})
}
