package accept

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/compat"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const seedChangedRule = "seed-changed"

// CarryOver adapts a freshly rendered bundle to the deployed stacks, so that a newer renderer alone
// changes none of them, and adds notices about changes that have no effect. Tags keep their refreshed
// digests. CarryOver is idempotent and does not modify b.
func CarryOver(v *state.View, b *manifest.Bundle) *manifest.Bundle {
	rendered := limitNestedMounts(v, keepWorkCopies(v, withoutDigests(withMovedTags(v, keepDroppedServices(v, b)))))
	b = compat.WithoutCrashFiles(v, rendered)
	plain, changed := compat.WithoutWrites(v, compat.WithoutRestarts(v, b))
	adapted := compat.RestoreWrites(v, adaptStacks(v, compat.AdaptBundle(v, plain)), b, changed)
	return withDigests(v, compat.RestoreCrashFiles(v, compat.RestoreRestarts(v, adapted, b), rendered))
}

// keepDroppedServices turns pruning off for the stacks that drop a service, if it is off for their source. The other
// stacks keep their releases, so that the setting alone deploys nothing.
func keepDroppedServices(v *state.View, b *manifest.Bundle) *manifest.Bundle {
	if !b.Settings.PruneOff {
		return b
	}
	return compat.EditStacks(b, func(next *manifest.Stack) []manifest.Problem {
		for key, e := range v.Services.Below(next.Name + "/") {
			isDropped := next.Service(key[len(next.Name)+1:]) == nil
			next.PruneOff = next.PruneOff || isDropped && !e.Value.Removing
		}
		return nil
	})
}

func adaptStacks(v *state.View, b *manifest.Bundle) *manifest.Bundle {
	return compat.EditStacks(b, func(next *manifest.Stack) []manifest.Problem {
		former := b.FormerMounts[next.Name]
		if !compat.MayAdapt(next, former) && !slices.ContainsFunc(next.Services, hasSeeds) {
			return nil
		}
		deployed := compat.FindDeployed(v, next.Name)
		notices := compat.AdaptStack(next, deployed, former)
		if deployed.IsKnown {
			notices = append(notices, seedNotices(next, &deployed.Stack, deployed.Problems)...)
		}
		return notices
	})
}

func hasSeeds(s manifest.Service) bool {
	return lookup.HasMount(&s, func(m manifest.Mount) bool { return m.Seed })
}

// seedNotices returns a notice for each seed whose files changed. It stays until the stack changes again.
func seedNotices(next, previous *manifest.Stack, reported []manifest.Problem) (notices []manifest.Problem) {
	for i := range next.Services {
		was := previous.Service(next.Services[i].Name)
		if was == nil {
			continue
		}
		for container, target := range manifest.ChangedSeeds(was, &next.Services[i]) {
			message := "the seed of " + target + " changed, which has no effect on existing copies; " +
				"remove the seed to have the committed files follow Git; the other files stay"
			notices = append(notices, compat.NoticeAt(next, container, ".mounts["+target+"]", seedChangedRule, message))
		}
	}
	earlier := slices.DeleteFunc(slices.Clone(reported), func(p manifest.Problem) bool {
		return p.Rule != seedChangedRule
	})
	if len(earlier) > 0 && manifest.Hash(next) == manifest.Hash(previous) {
		notices = append(notices, earlier...)
	}
	return notices
}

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
		for k, m := range spec.Containers[i].AllMounts() {
			if !data.IsPathKind(m.Kind) || !m.Local() || m.Source != asData {
				continue
			}
			isOutdatedSeed := m.Seed && hasWorkedWith(v, vol) // the work copy has taken over its files
			if hasDataDirectory(v, vol.Stack, asData) && !isOutdatedSeed {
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
			c := &spec.Containers[i]
			if k < len(c.Mounts) {
				c.Mounts = slices.Clone(c.Mounts)
				c.Mounts[k] = kept
			} else {
				c.Nested = slices.Clone(c.Nested)
				c.Nested[k-len(c.Mounts)] = kept
			}
			isChanged = true
		}
	}
	return spec, isChanged
}

func hasDataDirectory(v *state.View, stack, source string) bool {
	return data.WrittenCopy(v, data.Key(manifest.MountData, stack+"/"+source)) != nil ||
		data.WrittenCopy(v, data.Key(manifest.MountContent, stack+"/"+source)) != nil
}

// hasWorkedWith reports whether the last working version of a service mounts a work copy.
func hasWorkedWith(v *state.View, vol state.Volume) bool {
	return lookup.HasService(v, vol.Stack, func(svc *state.Service) bool {
		return lookup.HasMount(v.ServiceSpec(svc.Stable), func(m manifest.Mount) bool {
			return m.Checkout && data.MountKey(vol.Stack, m) == data.HomeKey(vol)
		})
	})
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
