package volumes

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file makes updates and pruning wait for snapshots. A controller takes them.

// AwaitedGate returns the record that lets a stack's update start, and whether it waits for one.
func AwaitedGate(v *state.View, stack state.Stack) (state.UpdateGate, bool) {
	if !IsSnapshotAwaited(v, &stack) {
		return state.UpdateGate{}, false
	}
	return state.UpdateGate{Release: stack.Applied.Release, Started: stack.Outcome.Started}, true
}

// IsSnapshotAwaited reports whether new code is about to run in a stack that has beforeUpdate data.
// Any service counts, because an application migrates its database over the network. A rollback
// never waits: it must work while the repository is down.
func IsSnapshotAwaited(v *state.View, stack *state.Stack) bool {
	if !deployment.HasProtectedData(v, stack) {
		return false
	}
	rel := v.Releases.Ref(stack.Applied.Release)
	gate, _ := state.UpdateGates.Get(v, stack.Name)
	isTaken := gate.Value.Release == stack.Applied.Release && gate.Value.Started.Equal(stack.Outcome.Started)
	pending := false
	for _, name := range rel.Value.Names() {
		key, want := state.ServiceKey(stack.Name, name), rel.Value.Services[name]
		next := v.FindSpec(want)
		if next == nil || deployment.IsFailureHook(&rel.Value, name) {
			continue
		}
		svc, _ := v.Services.Get(key)
		isRejected := svc.Value.Bad == want || deployment.RejectionOf(v, stack, name, &svc.Value) >= deployment.RejectionStays
		if updates := svc.Value.Target != want && !isRejected; updates && !isTaken && !stack.IsRollback() {
			old := v.FindSpec(svc.Value.Target)
			isRestarted := images.EffectOf(v, stack.Name, svc.Value.Target, next) == manifest.Replace
			pending = pending || old == nil || runsNewCode(v, stack.Name, old, next) &&
				(isRestarted || images.ChangesOnlyNextRun(old, next))
		}
	}
	return pending
}

// runsNewCode reports whether an update that replaces tasks may start another image, or runs a job again.
func runsNewCode(v *state.View, stack string, old, next *manifest.Service) bool {
	mayChange := deployment.IsOneTimeJob(next)
	for i := range next.Containers {
		c := &next.Containers[i]
		if was := old.Container(c.Name); was == nil || !images.IsSameImage(v, stack, was, c) {
			return true
		}
		mayChange = mayChange || images.FollowsTag(c)
	}
	return mayChange
}

// IsBackedUp reports whether the backup policy of a service covers a volume.
func IsBackedUp(stack *manifest.Stack, spec *manifest.Service, vol state.Volume) bool {
	return vol.Stack == stack.Name && stack.KindOfVolume(vol.Kind, vol.Name).Has(manifest.GuardBackup) &&
		IsInBackupPolicy(stack.Name, spec, vol)
}

// IsInBackupPolicy reports whether a service has a backup policy, and mounts a volume at a path that
// the policy does not exclude.
func IsInBackupPolicy(stack string, spec *manifest.Service, vol state.Volume) bool {
	if spec.Backup == nil || isOutsideDump(spec, vol) {
		return false
	}
	for i := range spec.Containers {
		c := &spec.Containers[i]
		target, inSlot := strings.CutPrefix(vol.Name, data.SlotVolumes(stack, c.Name, vol.Slot))
		if vol.Kind == manifest.MountAnonymous && inSlot { // includes the volumes of the image
			return !slices.Contains(spec.Backup.Exclude, "/"+target)
		}
		mounts := c.Mounts
		if spec.Backup.Default && spec.Backup.Consistency != manifest.ConsistencyDump { // it may be their only writer
			mounts = c.AllMounts()
		}
		for _, m := range mounts {
			isMounted := m.VolumeKind() == vol.Kind && data.VolumeName(stack, c.Name, vol.Slot, m) == vol.Name
			if isMounted && !slices.Contains(spec.Backup.Exclude, m.Target) {
				return true
			}
		}
	}
	return false
}

// IsPortable reports whether a volume's location is managed by gitopsd, unlike a host path or device.
func IsPortable(stack *manifest.Stack, vol state.Volume) bool {
	return stack.KindOfVolume(vol.Kind, vol.Name).Has(manifest.GuardMove)
}

// BackupOriginOf describes the code that last ran on a service's data. spec must have a policy.
func BackupOriginOf(v *state.View, stack *state.Stack, spec *manifest.Service) state.BackupOrigin {
	origin := state.BackupOrigin{Policy: *spec.Backup, Source: stack.Source, Service: spec.Name}
	key, hash := state.ServiceKey(stack.Name, spec.Name), manifest.Hash(spec)
	if svc := v.Services.Ref(key); svc != nil && v.Specs.Has(svc.Value.Target) {
		hash = svc.Value.Target
		spec = &v.Specs.Ref(hash).Value.Service
	}
	origin.Revision, origin.DataRoot = stack.Applied.Revision, v.ReleaseOf(stack, spec.Name, hash).Stack.DataRoot
	notRunning := stack.Outcome.Kind == "" || stack.Outcome.Kind == state.RolledBack
	if notRunning && stack.Stable != nil {
		origin.Revision = stack.Stable.Revision
	}
	if stack.Outcome.Kind == "" && len(stack.History) > 0 && stack.History[0].Kind == state.Stalled {
		origin.Revision = stack.History[0].Revision // it was not rolled back, and may have changed the data
	}
	origin.Images = map[string]string{}
	for i := range spec.Containers {
		c := &spec.Containers[i]
		digest := images.PinOf(v, stack.Name, hash, c.Name)
		for id, t := range v.TasksOf(key) {
			if r, _ := v.Reports.Get(id); t.Value.Spec == hash && r.Value.Running() {
				digest = r.Value.Images[c.Name]
			}
		}
		origin.Images[c.Name] = c.Image
		if digest != "" && !strings.Contains(c.Image, "@") {
			origin.Images[c.Name] += "@" + digest
		}
	}
	return origin
}

// CanRestore reports whether a snapshot could bring a volume back on another node.
func CanRestore(v *state.View, vol state.Volume) bool {
	release := lookup.Applied(v, vol.Stack)
	var isCovered, hasSnapshot bool
	for _, spec := range lookup.Specs(v, release) {
		if !IsInBackupPolicy(vol.Stack, spec, vol) {
			continue
		}
		coversHostPaths := spec.Backup.MaxSize > 0 || len(spec.Backup.Include) > 0
		isDump := spec.Backup.Consistency == manifest.ConsistencyDump
		isCovered = isCovered || IsPortable(&release.Stack, vol) || coversHostPaths || isDump
		hasSnapshot = hasSnapshot || HasSnapshot(v, state.ServiceKey(vol.Stack, spec.Name))
	}
	return isCovered && hasSnapshot
}

// RecoveryHint returns the sentence that names the restore of a slot's data from a lost node, or "".
// first is one of the slot's volumes.
func RecoveryHint(v *state.View, stack string, target *manifest.Service, first *state.Volume) string {
	for _, e := range v.Volumes.Below(first.Node + "/") {
		if data.UsesVolume(stack, target, e.Value) && CanRestore(v, e.Value) {
			return "If the node is lost, restore the last snapshot on another node with " +
				"`gitopsctl volume restore " + e.Value.Stack + " --node-lost`"
		}
	}
	return ""
}

// RequestFinalSnapshot returns the change that delays the deletion of a backed-up volume. The service
// with the policy may have been pruned just before the last user of the volume.
func RequestFinalSnapshot(
	v *state.View, stack *state.Stack, key string, vol state.Volume, service string, rel state.Release,
) state.Item {
	specs := []string{lookup.Service(v, state.ServiceKey(stack.Name, service)).Target}
	if service != "" && len(stack.History) > 0 {
		rel.Services = lookup.ReleaseByHash(v, stack.History[0].Release).Services
	}
	specs = append(specs, lookup.Hashes(&rel)...)
	stable := lookup.Release(v, stack.Stable) // its services run until a later release is deployed
	for _, name := range stable.Names() {
		if change.DepartureOf(stack, &rel, name).IsDropped() {
			specs = append(specs, stable.Services[name])
		}
	}
	for _, hash := range specs {
		if spec := v.FindSpec(hash); spec != nil && IsBackedUp(&rel.Stack, spec, vol) {
			earlier, _ := state.FinalSnapshots.Get(v, key)
			return state.Item{state.FinalSnapshots.Put(key, earlier.Version, BackupOriginOf(v, stack, spec))}
		}
	}
	return nil
}
