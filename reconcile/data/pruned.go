package data

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// prunedMemory is how long the return of a service whose data was pruned needs approval.
const prunedMemory = 30 * 24 * time.Hour

// Pruned lists the mounts of a new or changed service whose data pruning has deleted, or is deleting.
func (l *Locator) Pruned(old *manifest.Service, next User) (out []EmptyStart) {
	if l.v.Records.Len() == 0 {
		return nil
	}
	add := func(prefix, target string) {
		for _, e := range state.PrunedVolumes.Below(l.v, prefix) {
			vol := ParseCopyKey(e.Value)
			if vol.Kind == manifest.MountVolume && !manifest.CanSee(next.Spec.Machine(), l.v.NodeName(vol.Node), false) {
				continue
			}
			vol.Stack, vol.Service = next.Stack, next.Spec.Name
			isNewUse := old == nil || old.Name != next.Spec.Name || !UsesVolume(next.Stack, old, vol)
			if isNewUse && !l.IsIntact(next.Stack, next.Spec, HomeKey(vol)) {
				target = cmp.Or(target, strings.TrimPrefix(Key(vol.Kind, vol.Name), strings.TrimSuffix(prefix, "/")))
				out = append(out, EmptyStart{
					Stack: next.Stack, Service: next.Spec.Name, Target: target, Data: vol, Pruned: true, setAside: l.prunedCopy(e.Value),
				})
			}
			return
		}
	}
	for i := range next.Spec.Containers {
		add(Key(manifest.MountAnonymous, SlotVolumes(next.Stack, next.Spec.Containers[i].Name, 1)), "")
	}
	for _, m := range LocalMounts(next.Declarations, next.Spec) {
		if m.Kind == manifest.MountVolume {
			add(Key(m.Kind, m.Source)+"/", m.Target)
		}
	}
	return out
}

// prunedCopy returns the ID under which a pruned volume is set aside, or "".
func (l *Locator) prunedCopy(key string) string {
	for _, c := range state.CopiesOf(l.v, "") {
		if c.Kind == state.CopyPruned && c.IsUsable() && CopyKey(c.Volume) == key {
			return c.ID
		}
	}
	return ""
}

// IsIntact reports whether some node has the data of a service and has not been told to delete it.
func (l *Locator) IsIntact(stack string, spec *manifest.Service, key string) bool {
	return slices.ContainsFunc(l.copiesFor(stack, spec, key), func(node string) bool {
		vol := CopyOn(l.v, node, key)
		return vol.Removing == nil || AwaitsFinalSnapshot(l.v, CopyKey(*vol))
	})
}

// AwaitsFinalSnapshot reports whether a volume is marked for deletion, but its node may not begin yet.
func AwaitsFinalSnapshot(v *state.View, key string) bool {
	return v.Records.Ref(state.FinalSnapshots.Key(key)) != nil
}

// RememberPruned returns the change that records the deletion of a volume.
func RememberPruned(v *state.View, vol state.Volume) state.Item {
	name := Key(vol.Kind, vol.Name) + "/" + vol.Node
	e, _ := state.PrunedVolumes.Get(v, name)
	return state.Item{state.PrunedVolumes.Put(name, e.Version, CopyKey(vol))}
}

// CollectPruned returns the deletion of the records of pruned volumes that are old or exist again.
func (l *Locator) CollectPruned() (items []state.Item) {
	v := l.v
	for name, e := range state.PrunedVolumes.All(v) {
		prunedOn, key, _ := strings.Cut(e.Value, "/")
		isBack := slices.ContainsFunc(l.copiesOf(key), func(node string) bool {
			vol := CopyOn(v, node, key)
			return vol.Removing == nil && (node == prunedOn || !isPrivate(v, *vol))
		})
		if isBack || v.At.Sub(e.At) > prunedMemory {
			items = append(items, state.Item{state.PrunedVolumes.Delete(name, e.Version)})
		}
	}
	return items
}
