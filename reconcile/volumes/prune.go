package volumes

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/compat"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ArePruned reports whether pruning deletes volumes. The stack's setting overrides the
// source's.
func ArePruned(rel state.Release, source bool) bool {
	if own := rel.Stack.PruneVolumes; own != nil {
		return *own
	}
	return source
}

// IsPrunable reports whether an unused volume may be deleted with its stack. An existing orphan may
// not, nor a volume that has conflicting copies.
func IsPrunable(v *state.View, rel state.Release, vol state.Volume) bool {
	external := slices.ContainsFunc(rel.Stack.Volumes, func(v manifest.Volume) bool {
		return v.Name == vol.Name && !v.Own()
	})
	ownNamed := vol.Kind == manifest.MountVolume && !external
	managed := vol.Own && !vol.Orphan && vol.Removing == nil && data.RoleOf(v, vol) == ""
	return managed && (vol.Kind == manifest.MountAnonymous || ownNamed) && !isKeptClaim(v, &rel, vol)
}

// LeftBy lists the volumes of a pruned service, or of the whole stack if service is empty.
func LeftBy(v *state.View, stack, service string) []string {
	var out []string
	spec := v.ServiceSpec(lookup.Service(v, state.ServiceKey(stack, service)).Target)
	for key, vol := range v.Volumes.All() {
		live := !vol.Value.Orphan && vol.Value.Removing == nil
		if vol.Value.Stack == stack && live && (service == "" || data.UsesVolume(stack, spec, vol.Value)) {
			out = append(out, key)
		}
	}
	return out
}

// IsDeclared reports whether the stack of a volume declares it as its own.
func IsDeclared(v *state.View, vol state.Volume) bool {
	applied := v.AppliedRelease(lookup.Stack(v, vol.Stack))
	return applied != nil && data.IsOwned(&applied.Stack, manifest.Mount{Kind: vol.Kind, Source: vol.Name})
}

// claimKey returns the key that a volume would have in [manifest.Stack.Claims].
func claimKey(vol state.Volume) string {
	if vol.Kind == manifest.MountAnonymous {
		return vol.Service + "/"
	}
	return vol.Name
}

// KeptClaims returns [state.Stack.KeptClaims] for an applied release. A claim that has left Git stays listed until its
// volumes are orphans, which are never pruned.
func KeptClaims(v *state.View, st *state.Stack, applied *manifest.Stack) (kept []string) {
	for _, key := range state.Keys(applied.Claims) {
		if applied.Claims[key].Keep {
			kept = append(kept, key)
		}
	}
	for _, key := range st.KeptClaims {
		isOfClaim := func(volume string) bool { return claimKey(v.Volumes.Ref(volume).Value) == key }
		if _, isInGit := applied.Claims[key]; !isInGit && slices.ContainsFunc(LeftBy(v, st.Name, ""), isOfClaim) {
			kept = append(kept, key)
		}
	}
	slices.Sort(kept)
	return kept
}

// isKeptClaim reports whether a volume belongs to a claim that is marked to be kept, or may have been.
func isKeptClaim(v *state.View, applied *state.Release, vol state.Volume) bool {
	st, _ := v.Stacks.Get(vol.Stack)
	if _, isPreview := state.ParentSource(st.Value.Source); isPreview {
		return false
	}
	isKept := slices.Contains(st.Value.KeptClaims, claimKey(vol))
	hasUnknown := func(svc *state.Service) bool { return compat.HasUnknownClaims(v.ServiceSpec(svc.Target)) }
	isKept = isKept || lookup.HasService(v, vol.Stack, hasUnknown)
	return isKept || slices.ContainsFunc(lookup.Specs(v, applied), compat.HasUnknownClaims)
}

// HasClaim reports whether a stack declares a volume or its claim. A claim without a namespace is named after its stack,
// so one that has moved there has another name, and no data under it.
func HasClaim(v *state.View, stack *manifest.Stack, vol state.Volume) bool {
	if vol.Kind != manifest.MountVolume || !data.MayInherit(v, stack, vol) {
		return false
	}
	if _, isDeclared := stack.Claims[vol.Name]; isDeclared {
		return true
	}
	_, isOfPreview := state.ParentSource(lookup.Stack(v, vol.Stack).Source) // nothing would delete its orphans
	if !isOfPreview && slices.ContainsFunc(stack.Volumes, func(o manifest.Volume) bool { return o.Name == vol.Name }) {
		return true
	}
	claim, isNamedAfterStack := strings.CutPrefix(vol.Name, vol.Stack+"_")
	moved := stack.Name + "_" + claim
	if _, isDeclared := stack.Claims[moved]; !isDeclared || !isNamedAfterStack {
		return false
	}
	for node := range v.Nodes.All() {
		if v.Volumes.Ref(state.VolumeKey(node, vol.Kind, moved)) != nil {
			return false
		}
	}
	return true
}

// IsClaimed reports whether any stack that stays has a claim for a volume.
func IsClaimed(v *state.View, vol state.Volume) bool {
	declares := func(release string) bool {
		return HasClaim(v, &lookup.ReleaseByHash(v, release).Stack, vol)
	}
	for _, e := range v.Stacks.All() {
		st := &e.Value
		if !st.Removing && (declares(st.Wanted.Release) || st.Applied != nil && declares(st.Applied.Release)) {
			return true
		}
	}
	return false
}
