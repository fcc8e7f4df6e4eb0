package accept

import (
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// lostVolumes lists the volumes that the revision would delete, and counts the source's prunable
// volumes.
func (a *acceptance) lostVolumes(gone []string) (lost []string, of int) {
	for key, vol := range a.v.Volumes.All() {
		st, ok := a.v.Stacks.Get(vol.Value.Stack)
		if !ok || st.Value.Source != a.in.Source || st.Value.Removing || st.Value.Applied == nil {
			continue
		}
		rel, _ := a.v.Releases.Get(st.Value.Applied.Release)
		if !volumes.IsPrunable(a.v, rel.Value, vol.Value) {
			continue
		}
		of++
		next := rel.Value
		kept := a.revision.Rendered(vol.Value.Stack)
		switch {
		case slices.ContainsFunc(a.in.Bundle.Stacks, func(s manifest.Stack) bool { return volumes.HasClaim(a.v, &s, vol.Value) }):
			continue
		case slices.Contains(gone, vol.Value.Stack):
		case kept == nil || kept.PruneOff || !a.dropsVolume(vol.Value, kept, rel.Value):
			continue
		default:
			next.Stack = *kept
		}
		if volumes.ArePruned(next, a.in.Bundle.Settings.PruneVolumes) && !a.isKeptByAnotherStack(vol.Value, gone) {
			lost = append(lost, key)
		}
	}
	return lost, of
}

// isKeptByAnotherStack reports whether a stack other than a volume's own uses it after the revision.
func (a *acceptance) isKeptByAnotherStack(vol state.Volume, gone []string) bool {
	inherits := func(s manifest.Stack) bool {
		return s.Name != vol.Stack && stackUses(&s, vol) && data.MayInherit(a.v, &s, vol)
	}
	if slices.ContainsFunc(a.in.Bundle.Stacks, inherits) {
		return true
	}
	return slices.ContainsFunc(data.ServicesUsing(a.v, vol), func(user string) bool {
		stack, _, _ := strings.Cut(user, "/")
		next := a.revision.Rendered(stack)
		keepsItsServices := next == nil && !slices.Contains(gone, stack) || next != nil && next.PruneOff
		return stack != vol.Stack && keepsItsServices
	})
}

// dropsVolume reports whether only services that the revision removes use the volume.
func (a *acceptance) dropsVolume(vol state.Volume, next *manifest.Stack, rel state.Release) bool {
	usedIt := func(name string) bool { return data.UsesVolume(next.Name, a.v.ServiceSpec(rel.Services[name]), vol) }
	return slices.ContainsFunc(change.Dropped(&rel, next), usedIt) && !stackUses(next, vol)
}

func stackUses(stack *manifest.Stack, vol state.Volume) bool {
	return slices.ContainsFunc(stack.Services, func(s manifest.Service) bool { return data.UsesVolume(stack.Name, &s, vol) })
}

// findDonors returns, by changed stack, the other stacks that give up a named volume which it declares.
func (a *acceptance) findDonors() map[string][]string {
	declaredBy := map[string][]string{} // by volume name
	for _, next := range a.changedStacks() {
		for _, vol := range next.Volumes {
			declaredBy[vol.Name] = append(declaredBy[vol.Name], next.Name)
		}
	}
	donors := map[string][]string{}
	for _, e := range a.v.Volumes.All() {
		vol := e.Value
		owner := a.v.Stacks.Ref(vol.Stack)
		if vol.Kind != manifest.MountVolume || owner == nil || owner.Value.Source != a.in.Source || owner.Value.Applied == nil {
			continue
		}
		for _, heir := range declaredBy[vol.Name] {
			_, givesUp := slices.BinarySearch(a.gone, vol.Stack)
			if next := a.revision.Rendered(vol.Stack); next != nil {
				givesUp = a.dropsVolume(vol, next, *a.v.AppliedRelease(&owner.Value))
			}
			if givesUp && !a.keepsAppliedRelease(vol.Stack) && data.MayInherit(a.v, a.revision.Rendered(heir), vol) {
				donors[heir] = append(donors[heir], vol.Stack)
			}
		}
	}
	return donors
}

// volumeOwner is the stack that a named volume belongs to. own is false if every stack declares it
// as external.
type volumeOwner struct {
	stack, source string
	own           bool
}

// checkVolumeOwners returns a reason if a stack names a volume of another source. Stacks of one
// source may share volumes, and all sources may share external ones.
func (a *acceptance) checkVolumeOwners(spec *manifest.Stack) *state.Reason {
	if a.owners == nil && len(spec.Volumes) > 0 {
		a.owners = volumeOwners(a.v)
	}
	for _, vol := range spec.Volumes {
		if h, ok := a.owners[vol.Name]; ok && h.source != a.in.Source && (h.own || vol.Own()) {
			return new(plan.Reasonf(catalog.VolumeOwned, "volume %s belongs to stack %s of source %s: rename one of the volumes, "+
				"or keep both stacks in one source", vol.Name, h.stack, h.source))
		}
	}
	return nil
}

// volumeOwners finds the owner of each named volume: the stack that created its data, else one that
// declares it, else one that refers to it.
func volumeOwners(v *state.View) map[string]volumeOwner {
	out := map[string]volumeOwner{}
	add := func(volume, stack string, own bool) {
		st, ok := v.Stacks.Get(stack)
		if _, known := out[volume]; ok && !known && !st.Value.Removing {
			out[volume] = volumeOwner{stack, st.Value.Source, own}
		}
	}
	for _, vol := range v.Volumes.All() {
		if vol.Value.Kind == manifest.MountVolume && vol.Value.Own {
			add(vol.Value.Name, vol.Value.Stack, true)
		}
	}
	for _, own := range []bool{true, false} {
		for name := range v.Stacks.All() {
			for _, vol := range lookup.Applied(v, name).Stack.Volumes {
				if vol.Own() == own {
					add(vol.Name, name, own)
				}
			}
		}
	}
	return out
}

// checkPluginOptions returns a reason if a stack changes options that the plugin would never receive.
func (a *acceptance) checkPluginOptions(spec *manifest.Stack) *state.Reason {
	for _, vol := range spec.Volumes {
		if !vol.IsPlugin() {
			continue
		}
		for _, was := range lookup.Applied(a.v, spec.Name).Stack.Volumes {
			if was.Name == vol.Name && !maps.Equal(was.Options, vol.Options) {
				pos := spec.Origin("volumes." + vol.Key)
				return new(plan.Reasonf(catalog.VolumePluginOptions, "%s:%d: plugin %s cannot change the driver_opts of volume %s; "+
					"revert them, or set another name: for a new volume", pos.File, pos.Line, vol.Driver, vol.Key))
			}
		}
	}
	return nil
}
