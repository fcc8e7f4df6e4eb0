package accept

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ReasonDataHidden is given when a revision would mount repository content in place of live data.
const ReasonDataHidden = "data.hidden"

// checkHiddenData holds each stack in which the revision hides data that a deployed service uses.
func (a *acceptance) checkHiddenData() []hold {
	const format = "repository files would hide the existing data at %s: remove the files from Git to keep using the data"
	return a.holdEach(ReasonDataHidden, format, func(next *manifest.Stack, found *findings) {
		if e := a.v.Stacks.Ref(next.Name); e != nil && e.Value.Source == a.in.Source && e.Value.Applied != nil {
			found.texts = a.hiddenMounts(e.Value.Applied.Release, next)
		}
	})
}

// hiddenMounts describes the content mounts of next that replace data of the applied release.
func (a *acceptance) hiddenMounts(applied string, next *manifest.Stack) []string {
	rel, _ := a.v.Releases.Get(applied)
	var out []string
	for i := range next.Services {
		svc := &next.Services[i]
		for _, c := range svc.Containers {
			for _, m := range c.Mounts {
				if m.Kind == manifest.MountContent && a.hidesData(&rel.Value, c.Name, m) && !a.returnsToWorkCopy(next.Name, m) {
					out = append(out, m.Target+" in "+state.ServiceKey(next.Name, svc.Name))
				}
			}
		}
	}
	return out
}

// returnsToWorkCopy reports whether a mount brings back written files that the stack's last change has hidden. The data
// that took their place is kept too.
func (a *acceptance) returnsToWorkCopy(stack string, m manifest.Mount) bool {
	vol, st := data.WrittenCopy(a.v, data.MountKey(stack, m)), &a.v.Stacks.Ref(stack).Value
	at := slices.IndexFunc(st.History, func(o state.Outcome) bool { return o.Release != st.Applied.Release })
	if !m.Checkout || vol == nil || at < 0 {
		return false
	}
	previous, _ := a.v.Releases.Get(st.History[at].Release)
	return slices.ContainsFunc(previous.Value.Names(), func(name string) bool {
		return data.UsesVolume(stack, a.v.ServiceSpec(previous.Value.Services[name]), *vol)
	})
}

// hidesData reports whether a content mount takes the place of data: in the same container at the
// same target, or in any service at the same relative path.
func (a *acceptance) hidesData(applied *state.Release, container string, m manifest.Mount) bool {
	asData := m
	asData.Kind, asData.ReadOnly = manifest.MountData, false
	asData.Checkout = false
	source, _ := data.MountOf(&applied.Stack, container, asData)
	hides := false
	for _, name := range applied.Names() {
		spec := a.v.Specs.Ref(applied.Services[name])
		key := state.ServiceKey(applied.Stack.Name, name)
		if spec == nil || !a.v.Services.Has(key) {
			continue
		}
		sameMount := func(o manifest.Mount) bool { return o.Kind == m.Kind && o.Target == m.Target && o.Seed == m.Seed }
		if old := spec.Value.Service.Container(container); old != nil &&
			slices.ContainsFunc(old.Mounts, sameMount) {
			return false
		}
		var volumes map[string][]string
		for id := range a.v.TasksOf(key) {
			r, _ := a.v.Reports.Get(id)
			volumes = data.MergeVolumes(volumes, r.Value.Volumes)
		}
		for _, written := range data.Mounts(&applied.Stack, &spec.Value.Service, volumes) {
			if written.ID == source.ID {
				hides = hides || !m.Seed // seeding keeps a directory that exists
			} else if written.Kind != manifest.DataWorkCopy && written.Container == container && written.Target == m.Target {
				hides = true
			}
		}
	}
	return hides
}
