package coverage

import (
	"iter"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the version of each service that applies, and what it mounts.

// Member is a service in the version whose backup policy applies: that of the applied release, unless it is waiting.
type Member struct {
	Stack   *state.Stack
	Release *state.Release
	Spec    *manifest.Service

	IsWaiting bool // it keeps its old version until its data has moved
}

// Key returns the key of the service.
func (m Member) Key() string { return state.ServiceKey(m.Stack.Name, m.Spec.Name) }

// MembersOf returns the services of a stack.
func MembersOf(v *state.View, name string) (all []Member) {
	stack, rel := Applied(v, name)
	waiting := waitingServices(v, name, rel)
	for _, service := range waiting {
		all = append(all, runningMember(v, stack, service))
	}
	if len(waiting) > 0 && rel.Stack.Node != "" { // its new services have not started
		return all
	}
	for _, service := range rel.Names() {
		if !slices.Contains(waiting, service) {
			all = append(all, Member{Stack: stack, Release: rel, Spec: v.ServiceSpec(rel.Services[service])})
		}
	}
	return all
}

// MemberOf returns one of [MembersOf]. Its spec is empty if there is none.
func MemberOf(v *state.View, stack, service string) Member {
	for _, m := range MembersOf(v, stack) {
		if m.Spec.Name == service {
			return m
		}
	}
	st, rel := Applied(v, stack)
	return Member{Stack: st, Release: rel, Spec: &manifest.Service{}}
}

// MountsOf yields the declared and nested mounts of a service, with their containers.
func MountsOf(spec *manifest.Service) iter.Seq2[string, manifest.Mount] {
	return func(yield func(string, manifest.Mount) bool) {
		for i := range spec.Containers {
			for _, m := range spec.Containers[i].AllMounts() {
				if !yield(spec.Containers[i].Name, m) {
					return
				}
			}
		}
	}
}

// WritableTargets returns the container paths at which the service can write to a volume.
func (m Member) WritableTargets(vol state.Volume) (targets []string) {
	for container, mount := range MountsOf(m.Spec) {
		isWritable := mount.VolumeKind() == vol.Kind && !mount.ReadOnly
		if isWritable && data.VolumeName(m.Stack.Name, container, vol.Slot, mount) == vol.Name {
			targets = append(targets, mount.Target)
		}
	}
	return targets
}

// Writes reports whether the service has a writable mount of a volume.
func (m Member) Writes(vol state.Volume) bool { return len(m.WritableTargets(vol)) > 0 }

// MountsUnexcluded reports whether the service declares a mount of a volume that its policy does not exclude.
func (m Member) MountsUnexcluded(vol state.Volume) bool {
	byPath := *m.Spec
	byPath.Backup = &manifest.Backup{Exclude: m.Spec.Backup.Exclude}
	return volumes.IsInBackupPolicy(m.Stack.Name, &byPath, vol)
}

// includes reports whether the policy of the service lists a mount of a volume, which may be a read-only host path.
func (m Member) includes(vol state.Volume) bool {
	for container, mount := range MountsOf(m.Spec) {
		isMounted := mount.VolumeKind() == vol.Kind && data.VolumeName(m.Stack.Name, container, vol.Slot, mount) == vol.Name
		if isMounted && slices.Contains(m.Spec.Backup.Include, mount.Target) {
			return true
		}
	}
	return false
}

// exclusionsIn returns the relative paths in a volume that the policy of the service excludes.
func (m Member) exclusionsIn(vol state.Volume) (paths []string) {
	for _, excluded := range m.Spec.Backup.Exclude {
		for i := range m.Spec.Containers {
			container := &m.Spec.Containers[i]
			mounts := slices.Clone(container.Mounts)
			if parts := strings.SplitN(vol.Name, "/", 3); vol.Kind == manifest.MountAnonymous && len(parts) == 3 {
				mounts = append(mounts, manifest.Mount{Kind: vol.Kind, Target: "/" + parts[2]}) // it may be the image's
			}
			var innermost manifest.Mount
			for _, mount := range mounts {
				if manifest.IsWithin(excluded, mount.Target) && len(mount.Target) > len(innermost.Target) {
					innermost = mount
				}
			}
			name := data.VolumeName(m.Stack.Name, container.Name, vol.Slot, innermost)
			rel, isInside := volumes.PathInside(excluded, innermost.Target)
			if isInside && innermost.Kind == vol.Kind && name == vol.Name {
				paths = append(paths, path.Join(innermost.Subpath, rel))
			}
		}
	}
	return paths
}

// Applied returns a stack and its applied release. Both are empty if there is none.
func Applied(v *state.View, name string) (*state.Stack, *state.Release) {
	if e := v.Stacks.Ref(name); e != nil && e.Value.Applied != nil && !e.Value.Removing {
		if rel := v.Releases.Ref(e.Value.Applied.Release); rel != nil {
			return &e.Value, &rel.Value
		}
	}
	return &state.Stack{}, &state.Release{}
}

// IsGlobal reports whether a service has a task on each node that fits.
func IsGlobal(spec *manifest.Service) bool {
	return spec.Mode == manifest.Global || spec.Mode == manifest.GlobalJob
}

// ImagesOf returns the images of all containers of a service, as one text.
func ImagesOf(spec *manifest.Service) string {
	var images []string
	for i := range spec.Containers {
		images = append(images, spec.Containers[i].Reference())
	}
	return strings.Join(images, " ")
}

// MayWrite reports whether a service that mounts a volume, or a path in or around it, may do more than read.
func (m Member) MayWrite(v *state.View, vol state.Volume, host string) bool {
	host = realPath(v, vol.Node, host)
	for container, mount := range MountsOf(m.Spec) {
		own := state.Volume{Kind: mount.VolumeKind(), Name: data.VolumeName(m.Stack.Name, container, vol.Slot, mount)}
		path := realPath(v, vol.Node, m.Release.Stack.HostPathOf(mount.Kind, mount.Source))
		isOnPath := host != "" && path != "" && (manifest.IsWithin(path, host) || manifest.IsWithin(host, path))
		if !mount.ReadOnly && (isOnPath || volumes.ContainsVolume(own, vol) || volumes.ContainsVolume(vol, own)) {
			return true
		}
	}
	return vol.Kind == manifest.MountAnonymous // volumes_from has no mount of its own
}

// NamesOf returns the directories under which a user knows a volume: its host path, if any, and its mounts.
func (m Member) NamesOf(vol state.Volume, host string) (names []string) {
	if host != "" {
		names = append(names, host)
	}
	if parts := strings.SplitN(vol.Name, "/", 3); vol.Kind == manifest.MountAnonymous && len(parts) == 3 {
		return append(names, "/"+parts[2]) // it may be the image's
	}
	for container, mount := range MountsOf(m.Spec) {
		isMounted := mount.VolumeKind() == vol.Kind && data.VolumeName(m.Stack.Name, container, vol.Slot, mount) == vol.Name
		if isMounted && mount.Subpath == "" && !slices.Contains(names, mount.Target) {
			names = append(names, mount.Target)
		}
	}
	return names
}

// MembersOutside returns the services of the stacks that are not from a source.
func MembersOutside(v *state.View, source string) (all []Member) {
	for name, e := range v.Stacks.All() {
		if e.Value.Source != source {
			all = append(all, MembersOf(v, name)...)
		}
	}
	return all
}

// AppliedSpec returns the spec that the applied release has for a service, or nil.
func AppliedSpec(v *state.View, key string) *manifest.Service {
	stack, name, _ := strings.Cut(key, "/")
	_, rel := Applied(v, stack)
	return v.FindSpec(rel.Services[name])
}

// IsLeaving reports whether the applied release excludes a node for a service.
func IsLeaving(v *state.View, key, node string) bool {
	spec := AppliedSpec(v, key)
	return spec != nil && !IsGlobal(spec) && !nodes.NewCache(v).MeetsConstraints(spec, node)
}
