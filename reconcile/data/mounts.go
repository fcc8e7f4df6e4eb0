package data

import (
	"cmp"
	"iter"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// LocalMounts yields the mounts that tie a slot to a node, with their containers. See also [WorkCopies].
func LocalMounts(stack *manifest.Stack, spec *manifest.Service) iter.Seq2[string, manifest.Mount] {
	isLocal := func(m manifest.Mount) bool { return !m.Checkout && stack.KindOfMount(m).Has(manifest.GuardNode) }
	return matchingMounts(spec, isLocal)
}

// matchingMounts yields some mounts of a service, nested ones included, with their containers.
func matchingMounts(spec *manifest.Service, matches func(manifest.Mount) bool) iter.Seq2[string, manifest.Mount] {
	return func(yield func(string, manifest.Mount) bool) {
		for i := range spec.Containers {
			c := &spec.Containers[i]
			for _, m := range c.AllMounts() {
				if matches(m) && !yield(c.Name, m) {
					return
				}
			}
		}
	}
}

// MountAt returns the mount of a container at a path, or nil.
func MountAt(c *manifest.Container, target string) *manifest.Mount {
	if at := slices.IndexFunc(c.Mounts, func(m manifest.Mount) bool { return m.Target == target }); at >= 0 {
		return &c.Mounts[at]
	}
	return nil
}

// IsOwned reports whether a mount's data is created for the stack and may be deleted with it.
func IsOwned(st *manifest.Stack, m manifest.Mount) bool {
	switch m.Kind {
	case manifest.MountAnonymous:
		return true
	case manifest.MountVolume:
		return slices.ContainsFunc(st.Volumes, func(v manifest.Volume) bool { return v.Name == m.Source && v.Own() })
	case manifest.MountData, manifest.MountContent:
		return st.DataRoot == ""
	}
	return false
}

// Mount is persistent data that a container can write to.
type Mount struct {
	// ID identifies the data on its node: a host path, or a kind followed by a name.
	ID        string
	Container string
	Target    string // path in the container
	anonymous bool   // each slot has its own
	declared  bool   // the image declares target as VOLUME
	Remote    bool   // every node sees the same data
	Kind      manifest.DataKind
	workCopy  string // the home key of a work copy
}

// IsPerSlot reports whether each replica has its own data.
func (m Mount) IsPerSlot() bool { return m.anonymous }

// IsCommon reports whether a mount is guarded data that all of its tasks share.
func (m Mount) IsCommon() bool { return m.Kind.Has(manifest.GuardApproval) && !m.IsPerSlot() }

func (m Mount) isExclusive() bool { return m.anonymous || m.declared }

// Overlaps reports whether two mounts are the same data, or one contains the other.
func (m Mount) Overlaps(o Mount) bool {
	if m.anonymous || o.anonymous {
		return m.ID == o.ID
	}
	return IsWithin(m.ID, o.ID) || IsWithin(o.ID, m.ID)
}

// Mounts lists the writable data of a service. imageVolumes is [state.Report.Volumes].
func Mounts(stack *manifest.Stack, spec *manifest.Service, imageVolumes map[string][]string) []Mount {
	var out []Mount
	for i := range spec.Containers {
		c := &spec.Containers[i]
		mounts := slices.Clip(c.Mounts)
		for _, target := range imageVolumes[c.Name] {
			if MountAt(c, target) == nil {
				mounts = append(mounts, manifest.Mount{Kind: manifest.MountAnonymous, Target: target})
			}
		}
		for _, m := range mounts {
			if data, ok := MountOf(stack, c.Name, m); ok {
				data.declared = slices.Contains(imageVolumes[c.Name], m.Target)
				out = append(out, data)
			}
		}
	}
	return out
}

// MountOf identifies the data behind a mount. It returns false for a mount without writable data.
func MountOf(stack *manifest.Stack, container string, m manifest.Mount) (Mount, bool) {
	out := Mount{Container: container, Target: m.Target, Kind: stack.KindOfMount(m)}
	if m.ReadOnly || out.Kind == "" {
		return out, false
	}
	out.Remote = !out.Kind.Has(manifest.GuardNode)
	if m.Checkout {
		out.workCopy = MountKey(stack.Name, m)
		out.ID = strings.ReplaceAll(out.workCopy, "/", ":") // nested paths have separate copies
		return out, true
	}
	isBorrowed := m.Slot > 0
	if m.Slot == 1 { // the owner's ID stands for its first slot
		m.Slot = 0
	}
	out.ID = Key(m.Kind, VolumeName(stack.Name, container, 0, m))
	switch m.Kind {
	case manifest.MountAnonymous:
		out.anonymous = !isBorrowed
	case manifest.MountBind:
		out.ID = m.Source
	case manifest.MountData, manifest.MountContent:
		out.ID = path.Join(cmp.Or(stack.DataRoot, "data/"+stack.Name), m.Source)
	case manifest.MountVolume:
		if i := slices.IndexFunc(stack.Volumes, func(v manifest.Volume) bool { return v.Name == m.Source }); i >= 0 {
			out.ID = cmp.Or(volumeDevice(stack.Volumes[i]), out.ID)
		}
		out.ID = path.Join(out.ID, m.Subpath)
	}
	return out, true
}

// volumeDevice returns the host path, device or network share that a volume's options name, if any.
// It identifies the data even after a stack rename has changed the volume's name.
func volumeDevice(v manifest.Volume) string {
	device := v.Options["device"]
	if !strings.Contains(device, "/") || v.IsPlugin() {
		return "" // "tmpfs", for example
	}
	for option := range strings.SplitSeq(v.Options["o"], ",") {
		if server, ok := strings.CutPrefix(option, "addr="); ok && !v.Local() {
			return server + device
		}
	}
	return device
}

// ImageVolumes returns what the tasks of a service have reported as [state.Report.Volumes].
func ImageVolumes(v *state.View, service string) (all map[string][]string) {
	for id := range v.TasksOf(service) {
		all = MergeVolumes(all, lookup.Report(v, id).Volumes)
	}
	return all
}

// MergeVolumes adds the paths of more to all, which it may modify.
func MergeVolumes(all, more map[string][]string) map[string][]string {
	for _, container := range state.Keys(more) {
		if all == nil {
			all = map[string][]string{}
		}
		for _, target := range more[container] {
			if !slices.Contains(all[container], target) {
				all[container] = append(all[container], target)
			}
		}
	}
	return all
}

// SharedMount returns the first mount of data that overlaps one of others.
func SharedMount(data, others []Mount, sameNode bool) (Mount, bool) {
	for _, m := range data {
		if (sameNode || m.Remote) && slices.ContainsFunc(others, m.Overlaps) {
			return m, true
		}
	}
	return Mount{}, false
}

// StackOfTask returns the stack-level declarations of the release that a task belongs to.
func StackOfTask(v *state.View, t *state.Task) *manifest.Stack {
	if e := v.Stacks.Ref(t.Stack); e != nil && e.Value.Applied != nil {
		return &v.ReleaseOfTask(&e.Value, t).Stack
	}
	return &manifest.Stack{Name: t.Stack}
}

// Relocated names a mount whose location differs between two versions of a stack, or returns "".
func Relocated(was, next *manifest.Stack, spec *manifest.Service) string {
	options := func(st *manifest.Stack, volume string) map[string]string {
		if i := slices.IndexFunc(st.Volumes, func(v manifest.Volume) bool { return v.Name == volume }); i >= 0 {
			return st.Volumes[i].Options
		}
		return nil
	}
	for i := range spec.Containers {
		for _, m := range spec.Containers[i].Mounts {
			switch m.Kind {
			case manifest.MountVolume:
				if !maps.Equal(options(was, m.Source), options(next, m.Source)) {
					return m.Source
				}
			case manifest.MountData, manifest.MountContent:
				if (m.Kind == manifest.MountData || m.Seed) && was.DataRoot != next.DataRoot {
					return m.Source
				}
			}
		}
	}
	return ""
}
