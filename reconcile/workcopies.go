package reconcile

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// keepWorkCopies returns the bundle with each written work copy still mounted where its path has become a data directory
// or a seed. It does not modify b.
func keepWorkCopies(v *state.View, b *manifest.Bundle) *manifest.Bundle {
	for _, e := range v.Volumes.All() {
		vol := e.Value
		if !vol.Kind.IsWorkCopy() || vol.Unwritten || vol.Removing != nil {
			continue
		}
		at := slices.IndexFunc(b.Stacks, func(s manifest.Stack) bool { return s.Name == vol.Stack })
		for i := 0; at >= 0 && i < len(b.Stacks[at].Services); i++ {
			if kept, isChanged := keepWorkCopy(v, b.Stacks[at].Services[i], vol); isChanged {
				b = new(*b)
				b.Stacks = slices.Clone(b.Stacks)
				b.Stacks[at].Services = slices.Clone(b.Stacks[at].Services)
				b.Stacks[at].Services[i] = kept
			}
		}
	}
	return b
}

func keepWorkCopy(v *state.View, spec manifest.Service, vol state.Volume) (_ manifest.Service, isChanged bool) {
	source := strings.TrimPrefix(vol.Name, vol.Stack+"/")
	asData := strings.ReplaceAll(source, "../", "up/") // data stays below its stack's directory
	for i := range spec.Containers {
		for k, m := range spec.Containers[i].Mounts {
			if !data.IsPathKind(m.Kind) || !m.Local() || m.Source != asData || hasDataDirectory(v, vol.Stack, asData) {
				continue
			}
			kept := manifest.Mount{
				Kind: manifest.MountContent, Checkout: true, Source: source, Dir: vol.Kind == manifest.VolumeWorkCopy,
				Target: m.Target, ReadOnly: m.ReadOnly, Relabel: m.Relabel,
			}
			if m.Seed || !kept.Dir { // these no longer follow Git; a directory without a digest has no committed files
				frozen := deployedWorkCopy(v, vol, m)
				kept.Digest = frozen.Digest
				kept.Mode = frozen.Mode
			}
			spec.Containers = slices.Clone(spec.Containers)
			spec.Containers[i].Mounts = slices.Clone(spec.Containers[i].Mounts)
			spec.Containers[i].Mounts[k] = kept
			isChanged = true
		}
	}
	return spec, isChanged
}

func hasDataDirectory(v *state.View, stack, source string) bool {
	return data.WrittenCopy(v, data.Key(manifest.MountData, stack+"/"+source)) != nil ||
		data.WrittenCopy(v, data.Key(manifest.MountContent, stack+"/"+source)) != nil
}

// deployedWorkCopy returns a mount of the work copy that a service has, or else the fallback.
func deployedWorkCopy(v *state.View, vol state.Volume, fallback manifest.Mount) manifest.Mount {
	for _, e := range v.Services.Below(vol.Stack + "/") {
		for _, m := range data.WorkCopies(v.ServiceSpec(e.Value.Target)) {
			if data.MountKey(vol.Stack, m) == data.HomeKey(vol) {
				return m
			}
		}
	}
	return fallback
}
