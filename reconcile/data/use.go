package data

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file has the one check of whether data is in use. Pruning, `volume rm`, `volume forget`, moves and the
// cancellation of a deletion all rely on it.

// TasksUsing lists the tasks that mount a copy of a volume and are not gone.
func TasksUsing(v *state.View, vol state.Volume) (tasks []state.Task) {
	for id, e := range v.Tasks.All() {
		t := &e.Value
		if t.Node != vol.Node || IsOfOtherSlot(vol, t.Service, t.Slot) {
			continue
		}
		gone := t.Desired == state.DesiredStop && lookup.Report(v, id).Phase == state.PhaseGone
		if spec := v.Specs.Ref(t.Spec); spec != nil && !gone && UsesVolume(t.Stack, &spec.Value.Service, vol) {
			tasks = append(tasks, *t)
		}
	}
	return tasks
}

// ServicesUsing lists the services of all stacks that use a copy of a volume.
func ServicesUsing(v *state.View, vol state.Volume) (services []string) {
	for _, e := range v.Stacks.All() {
		services = append(services, StackServicesUsing(v, &e.Value, vol)...)
	}
	return services
}

// StackServicesUsing lists the services of one stack that use a copy of a volume.
func StackServicesUsing(v *state.View, st *state.Stack, vol state.Volume) []string {
	isOfOneStack := vol.Kind == manifest.MountAnonymous || IsPathKind(vol.Kind) || vol.Kind.IsWorkCopy()
	if st.Removing || isOfOneStack && !strings.HasPrefix(vol.Name, st.Name+"/") {
		return nil
	}
	specs := map[string][]string{} // by service
	releases := []string{st.Wanted.Release}
	if st.Applied != nil {
		releases = append(releases, st.Applied.Release)
	}
	keepsUnlisted := false
	for _, hash := range slices.Compact(releases) {
		rel, _ := v.Releases.Get(hash)
		keepsUnlisted = keepsUnlisted || rel.Value.Stack.PruneOff
		for _, name := range rel.Value.Names() {
			specs[name] = append(specs[name], rel.Value.Services[name])
		}
	}
	for key, e := range v.Services.Below(st.Name + "/") {
		if name := key[len(st.Name)+1:]; specs[name] != nil || keepsUnlisted && !e.Value.Removing {
			specs[name] = append(specs[name], e.Value.Target, e.Value.Stable)
			if kept := e.Value.Kept; kept != nil {
				specs[name] = append(specs[name], kept.Spec)
			}
		}
	}
	var services []string
	for _, name := range state.Keys(specs) {
		if slices.ContainsFunc(slices.Compact(specs[name]), func(hash string) bool {
			spec := v.Specs.Ref(hash)
			return spec != nil && UsesCopy(v, st.Name, &spec.Value.Service, vol) && !IsRejectedCopy(v, vol)
		}) {
			services = append(services, state.ServiceKey(st.Name, name))
		}
	}
	return services
}

// UsesCopy is [UsesVolume] for the copy on one node. A host path is a machine and a path, so a service that has it on
// another machine does not use this one. The same holds for the named volumes of listed stacks.
func UsesCopy(v *state.View, stack string, spec *manifest.Service, vol state.Volume) bool {
	if !UsesVolume(stack, spec, vol) {
		return false
	}
	if vol.Kind != manifest.MountBind {
		return vol.Kind != manifest.MountVolume || meansVolume(v, stack, spec, vol)
	}
	if spec.IsGlobal() {
		return spec.MayRunOn(v.NodeName(vol.Node))
	}
	key := state.ServiceKey(stack, spec.Name)
	var nodes []string
	for slot := 1; slot <= max(1, spec.Replicas); slot++ {
		if pin, _ := state.SlotPins.Get(v, PinName(key, slot, HomeKey(vol))); v.Volumes.Has(pin.Value) {
			nodes = append(nodes, ParseCopyKey(pin.Value).Node)
		}
	}
	// A service whose record has left a node follows it, as after a move or a restore. A reader has no record.
	isWriter := writesTo(spec, vol)
	add := func(node string) {
		other := v.Nodes.Ref(node)
		isReadThere := !isWriter && other != nil && other.Value.Gone == nil
		if node == vol.Node || isReadThere || v.Volumes.Has(state.VolumeKey(node, vol.Kind, vol.Name)) {
			nodes = append(nodes, node)
		}
	}
	for _, e := range v.TasksOf(key) {
		add(e.Value.Node)
	}
	if e, isKnown := state.Residences.Get(v, key); isKnown && len(nodes) == 0 {
		add(e.Value.Node)
	}
	if len(nodes) == 0 {
		return spec.MayRunOn(v.NodeName(vol.Node)) || vol.Stack == stack
	}
	return slices.Contains(nodes, vol.Node)
}

// UsesVolume reports whether a service mounts a volume, or owns it as an anonymous volume.
func UsesVolume(stack string, spec *manifest.Service, vol state.Volume) bool {
	if vol.Kind == manifest.MountAnonymous {
		return vol.Stack == stack && (vol.Service == spec.Name || hasVolumesFrom(spec, vol.Service) || Borrows(spec, vol))
	}
	for i := range spec.Containers {
		for _, m := range spec.Containers[i].AllMounts() {
			name := VolumeName(stack, "", 0, m)
			isDirectory := m.Kind == manifest.MountData || m.Kind == manifest.MountContent && m.Seed
			isNested := IsPathKind(vol.Kind) && isDirectory && (IsWithin(name, vol.Name) || IsWithin(vol.Name, name))
			isSame := !IsPathKind(vol.Kind) && m.VolumeKind() == vol.Kind && name == vol.Name
			if isNested || isSame {
				return true
			}
		}
	}
	return false
}

// Borrows reports whether a spec mounts an anonymous volume of another service by its name.
func Borrows(spec *manifest.Service, vol state.Volume) bool {
	return lookup.HasMount(spec, func(m manifest.Mount) bool {
		return m.Slot > 0 && VolumeName(vol.Stack, "", 0, m) == vol.Name
	})
}

// hasVolumesFrom reports whether a spec mounts the anonymous volumes of a service.
func hasVolumesFrom(spec *manifest.Service, service string) bool {
	isOfService := func(ref manifest.ContainerRef) bool { return ref.Service == service }
	return slices.ContainsFunc(spec.Containers, func(c manifest.Container) bool {
		return slices.ContainsFunc(c.VolumesFrom, isOfService)
	})
}

// IsOfOtherSlot reports whether a volume belongs to another replica of the same service.
func IsOfOtherSlot(vol state.Volume, service string, slot int) bool {
	return vol.Kind == manifest.MountAnonymous && vol.Service == service && vol.Slot != slot
}
