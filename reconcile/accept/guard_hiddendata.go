package accept

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// checkHiddenData holds each stack in which the revision hides data that a deployed service uses.
func (a *acceptance) checkHiddenData() []hold {
	const format = "repository files would hide the existing data at %s: remove the files from Git to keep using the data"
	return a.holdEach(catalog.DataHidden, format, func(next *manifest.Stack, found *findings) {
		if e := a.v.Stacks.Ref(next.Name); e == nil || e.Value.Source != a.in.Source {
			return
		}
		applied := lookup.Applied(a.v, next.Name)
		for _, svc := range next.Services {
			for _, c := range svc.Containers {
				for _, m := range c.Mounts {
					isFormerSeed := data.ReplacesSeed(a.v, state.ServiceKey(next.Name, svc.Name), m) // see checkRemovedSeeds
					if m.Kind == manifest.MountContent && !isFormerSeed && a.hidesData(applied, c.Name, m) && !a.returnsToWorkCopy(next.Name, m) {
						found.add(m.Target+" in "+state.ServiceKey(next.Name, svc.Name), "")
					}
				}
			}
		}
	})
}

// returnsToWorkCopy reports whether a mount brings back written files that the stack's last change has hidden. The data
// that took their place is kept too.
func (a *acceptance) returnsToWorkCopy(stack string, m manifest.Mount) bool {
	vol, st := data.WrittenCopy(a.v, data.MountKey(stack, m)), &a.v.Stacks.Ref(stack).Value
	at := slices.IndexFunc(st.History, func(o state.Outcome) bool { return o.Release != st.Applied.Release })
	if !m.Checkout || vol == nil || at < 0 {
		return false
	}
	return a.usesVolume(lookup.ReleaseByHash(a.v, st.History[at].Release), *vol)
}

// hidesData reports whether a content mount takes the place of data: in the same container at the
// same target, or in any service at the same relative path.
func (a *acceptance) hidesData(applied *state.Release, container string, m manifest.Mount) bool {
	asData := m
	asData.Kind, asData.ReadOnly = manifest.MountData, false
	asData.Checkout = false
	source, _ := data.MountOf(&applied.Stack, container, asData)
	hides := false
	for _, spec := range lookup.Specs(a.v, applied) {
		key := state.ServiceKey(applied.Stack.Name, spec.Name)
		if !a.v.Services.Has(key) {
			continue
		}
		sameMount := func(o manifest.Mount) bool { return o.Kind == m.Kind && o.Target == m.Target && o.Seed == m.Seed }
		if old := spec.Container(container); old != nil && slices.ContainsFunc(old.Mounts, sameMount) {
			return false
		}
		for _, written := range data.Mounts(&applied.Stack, spec, data.ImageVolumes(a.v, key)) {
			if written.ID == source.ID {
				hides = hides || !m.Seed // seeding keeps a directory that exists
			} else if written.Kind != manifest.DataWorkCopy && written.Container == container && written.Target == m.Target {
				hides = true
			}
		}
	}
	return hides
}
