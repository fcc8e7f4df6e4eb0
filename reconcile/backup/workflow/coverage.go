package workflow

import (
	"cmp"
	"iter"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/disk/hostpath"
	"github.com/gitopsd/gitopsd/cluster/disk/volumeid"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides which service backs up a piece of data, and which paths in it are left out.

// member is a service in the version whose backup policy applies: that of the applied release, unless it is waiting.
type member struct {
	stack *state.Stack
	rel   *state.Release
	spec  *manifest.Service

	isWaiting bool // it keeps its old version until its data has moved
}

func (m member) key() string { return state.ServiceKey(m.stack.Name, m.spec.Name) }

func membersOf(v *state.View, name string) (all []member) {
	stack, rel := applied(v, name)
	waiting := waitingServices(v, name, rel)
	for _, service := range waiting {
		all = append(all, runningMember(v, stack, service))
	}
	if len(waiting) > 0 && rel.Stack.Node != "" { // its new services have not started
		return all
	}
	for _, service := range rel.Names() {
		if !slices.Contains(waiting, service) {
			all = append(all, member{stack: stack, rel: rel, spec: v.ServiceSpec(rel.Services[service])})
		}
	}
	return all
}

// memberOf returns one of [membersOf]. Its spec is empty if there is none.
func memberOf(v *state.View, stack, service string) member {
	for _, m := range membersOf(v, stack) {
		if m.spec.Name == service {
			return m
		}
	}
	st, rel := applied(v, stack)
	return member{stack: st, rel: rel, spec: &manifest.Service{}}
}

// mountsOf yields the declared and nested mounts of a service, with their containers.
func mountsOf(spec *manifest.Service) iter.Seq2[string, manifest.Mount] {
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

// writableTargets returns the container paths at which the service can write to a volume.
func (m member) writableTargets(vol state.Volume) (targets []string) {
	for container, mount := range mountsOf(m.spec) {
		isWritable := mount.VolumeKind() == vol.Kind && !mount.ReadOnly
		if isWritable && data.VolumeName(m.stack.Name, container, vol.Slot, mount) == vol.Name {
			targets = append(targets, mount.Target)
		}
	}
	return targets
}

func (m member) writes(vol state.Volume) bool { return len(m.writableTargets(vol)) > 0 }

// mountsUnexcluded reports whether the service declares a mount of a volume that its policy does not exclude.
func (m member) mountsUnexcluded(vol state.Volume) bool {
	byPath := *m.spec
	byPath.Backup = &manifest.Backup{Exclude: m.spec.Backup.Exclude}
	return volumes.IsInBackupPolicy(m.stack.Name, &byPath, vol)
}

// includes reports whether the policy of the service lists a mount of a volume, which may be a read-only host path.
func (m member) includes(vol state.Volume) bool {
	for container, mount := range mountsOf(m.spec) {
		isMounted := mount.VolumeKind() == vol.Kind && data.VolumeName(m.stack.Name, container, vol.Slot, mount) == vol.Name
		if isMounted && slices.Contains(m.spec.Backup.Include, mount.Target) {
			return true
		}
	}
	return false
}

// HostPathOf returns the host path that holds a volume's data, or "" if gitopsd or a driver manages it.
func HostPathOf(v *state.View, vol state.Volume) string {
	_, rel := applied(v, vol.Stack)
	return rel.Stack.HostPathOf(vol.Kind, vol.Name)
}

// coverage answers these questions for one view.
type coverage struct {
	v *state.View
	// writers has the services of all stacks that can write to a named volume or host path, by its name. It is built
	// on first use.
	writers map[string][]member
	// readers has those that include a read-only host path in their backups. It is built with writers.
	readers map[string][]member
}

// writersOf returns the services that can write to a volume through a mount of exactly that volume.
func (c *coverage) writersOf(vol state.Volume) []member {
	if vol.Kind != manifest.MountBind && vol.Kind != manifest.MountVolume {
		return slices.DeleteFunc(membersOf(c.v, vol.Stack), func(m member) bool {
			return !m.writes(vol) && m.spec.Name != vol.Service
		})
	}
	if c.writers == nil {
		c.writers = map[string][]member{}
		c.readers = map[string][]member{}
		for stack := range c.v.Stacks.All() {
			for _, m := range membersOf(c.v, stack) {
				for _, mount := range mountsOf(m.spec) {
					isNamed := mount.Kind == manifest.MountBind || mount.Kind == manifest.MountVolume
					if isNamed && !mount.ReadOnly && !slices.Contains(c.writers[mount.Source], m) {
						c.writers[mount.Source] = append(c.writers[mount.Source], m)
					}
					if m.spec.Backup.IncludesReadOnly(mount) {
						c.readers[mount.Source] = append(c.readers[mount.Source], m)
					}
				}
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(c.writers[vol.Name]), func(m member) bool { return !c.usesCopy(m, vol) })
}

// usesCopy reports whether a service that mounts a host path or a named volume means the one on the volume's node.
// Unrelated services may have the same path or name on other nodes.
func (c *coverage) usesCopy(m member, vol state.Volume) bool {
	if vol.Kind == manifest.MountBind && isGlobal(m.spec) {
		return nodes.CheckConstraints(c.v, m.spec, vol.Node) == ""
	}
	isNamed := vol.Kind == manifest.MountBind || vol.Kind == manifest.MountVolume
	return !isNamed || data.UsesCopy(c.v, m.stack.Name, m.spec, vol)
}

// selects reports whether the policy of a service asks for a volume, whatever its size.
func (c *coverage) selects(m member, vol state.Volume) bool {
	if !volumes.IsInBackupPolicy(m.stack.Name, m.spec, vol) || !m.isMeantFor(c.v, vol.Node) {
		return false
	}
	policy := m.spec.Backup
	host := m.rel.Stack.HostPathOf(vol.Kind, vol.Name)
	if host == "" {
		isBackedUp := volumes.IsBackedUp(&m.rel.Stack, m.spec, vol) && c.usesCopy(m, vol)
		return isBackedUp && (!policy.Default || c.answersFor(m, vol))
	}
	isRequested := m.includes(vol) || policy.MaxSize > 0 && !hostpath.IsUnsaved(host)
	if !isRequested || policy.Consistency == manifest.ConsistencyDump {
		return false
	}
	if vol.Kind == manifest.MountVolume {
		return vol.Stack == m.stack.Name && m.writes(vol)
	}
	return (m.writes(vol) || m.includes(vol)) && c.usesCopy(m, vol)
}

// answersFor reports whether the default policy of a service applies to a volume that it mounts. A reader stands in
// for the writers of other stacks, because only the stack that owns a volume can back it up.
func (c *coverage) answersFor(m member, vol state.Volume) bool {
	if m.writes(vol) || m.spec.Name == vol.Service {
		return true
	}
	writers := c.writersOf(vol)
	return len(writers) > 0 && !slices.ContainsFunc(writers, func(w member) bool { return w.stack.Name == vol.Stack })
}

// claimants returns the services of a source whose policies ask for a volume. The first one saves it for all that have
// the default policy.
func (c *coverage) claimants(source string, vol state.Volume) []member {
	var all []member
	if vol.Kind == manifest.MountBind {
		all = c.writersOf(vol)
		all = append(all, c.readers[vol.Name]...)
	} else {
		all = membersOf(c.v, vol.Stack)
	}
	all = slices.DeleteFunc(all, func(m member) bool {
		return m.stack.Source != source || !c.selects(m, vol) && !c.dumpsInPlace(m, vol)
	})
	rank := func(m member) int {
		switch {
		case !isPlainDefault(m.spec.Backup):
			return 0
		case vol.Kind == manifest.MountBind && !m.writes(vol):
			return 4
		case m.spec.Job() || !m.mountsUnexcluded(vol): // the latter writes through a parent directory
			return 3
		case m.stack.Name != vol.Stack:
			return 2
		}
		return 1
	}
	slices.SortStableFunc(all, func(a, b member) int { return cmp.Compare(rank(a), rank(b)) })
	return all
}

func (c *coverage) dumpsInPlace(m member, vol state.Volume) bool {
	isDump := m.spec.Backup != nil && m.spec.Backup.Consistency == manifest.ConsistencyDump
	return isDump && slices.ContainsFunc(c.candidates(m), func(p Part) bool { return p.InPlace && p.has(vol) })
}

// isPlainDefault reports whether a policy is the default, and stops its service together with the rest of the stack.
func isPlainDefault(policy *manifest.Backup) bool {
	return policy.Default && policy.Consistency == manifest.ConsistencyStopped
}

// isSavedByOther reports whether the default policy of a service leaves a volume to another service.
func (c *coverage) isSavedByOther(m member, vol state.Volume) bool {
	if !isPlainDefault(m.spec.Backup) {
		return false
	}
	all := c.claimants(m.stack.Source, vol)
	return len(all) > 0 && all[0].key() != m.key()
}

// sharers returns the services whose include and exclude lists apply to a volume of a part.
func (c *coverage) sharers(stack string, part Part, vol state.Volume) []member {
	return slices.DeleteFunc(c.claimants(part.Source, vol), func(m member) bool {
		isOwn := m.key() == state.ServiceKey(stack, part.Service)
		return !isOwn && (!part.Policy.Default || !m.spec.Backup.Default)
	})
}

// declaredGaps returns the relative paths in a volume that are not saved with it: excluded directories, and data in a
// host path that has a record, and so a backup, of its own.
func (c *coverage) declaredGaps(stack string, part Part, vol state.Volume) (gaps []string) {
	if vol.Kind.IsWorkCopy() || part.Policy.Consistency == manifest.ConsistencyDump {
		return nil
	}
	for _, m := range c.sharers(stack, part, vol) {
		gaps = append(gaps, m.exclusionsIn(vol)...)
	}
	// A data directory in the same snapshot is saved although its parent excludes it.
	gaps = slices.DeleteFunc(gaps, func(gap string) bool {
		return vol.Kind != manifest.MountBind && slices.ContainsFunc(part.Volumes, func(o state.Volume) bool {
			return volumes.ContainsVolume(vol, o) && manifest.IsWithin(o.Name, path.Join(vol.Name, gap))
		})
	})
	if host := part.HostPaths[vol.Name]; host != "" {
		gaps = append(gaps, c.innerData(vol.Node, host)...)
	}
	slices.Sort(gaps)
	var outermost []string
	for _, gap := range gaps {
		if !hostpath.IsWithinAny(gap, outermost) {
			outermost = append(outermost, gap)
		}
	}
	return outermost
}

// innerData returns the relative paths in a host path that have a record of their own, and a writer.
func (c *coverage) innerData(node, host string) (paths []string) {
	for _, e := range c.v.Volumes.Below(node + "/") {
		rel, isInside := hostpath.Inside(realPath(c.v, node, c.locationOf(e.Value)), realPath(c.v, node, host))
		if isInside && len(c.writersOf(e.Value)) > 0 {
			paths = append(paths, rel)
		}
	}
	return paths
}

// locationOf is [HostPathOf], and also returns the place of a data directory below the data root of its stack.
func (c *coverage) locationOf(vol state.Volume) string {
	if _, rel := applied(c.v, vol.Stack); volumeid.RootOf(rel.Stack.DataRoot, vol) != "" && !vol.Own {
		return path.Join(rel.Stack.DataRoot, strings.TrimPrefix(vol.Name, vol.Stack+"/"))
	}
	return HostPathOf(c.v, vol)
}

// exclusionsIn returns the relative paths in a volume that the policy of the service excludes.
func (m member) exclusionsIn(vol state.Volume) (paths []string) {
	for _, excluded := range m.spec.Backup.Exclude {
		for i := range m.spec.Containers {
			container := &m.spec.Containers[i]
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
			name := data.VolumeName(m.stack.Name, container.Name, vol.Slot, innermost)
			rel, isInside := hostpath.Inside(excluded, innermost.Target)
			if isInside && innermost.Kind == vol.Kind && name == vol.Name {
				paths = append(paths, path.Join(innermost.Subpath, rel))
			}
		}
	}
	return paths
}

// addGaps sets [Part.LeftOut] when an operation begins. A backup adds what it finds on the disk later.
func addGaps(v *state.View, op *Operation, part *Part) {
	c := &coverage{v: v}
	for _, vol := range part.Volumes {
		part.leaveOut(vol, c.declaredGaps(op.Stack, *part, vol))
		if len(op.Lost) > 0 {
			vol.Node = op.lostNode()
			part.leaveOut(vol, c.declaredGaps(op.Stack, *part, vol))
		}
		if size, _ := sizes.Get(v, Key(vol)); op.Kind == Restore {
			part.leaveOut(vol, size.Value.Repositories)
		}
	}
}

func (p *Part) leaveOut(vol state.Volume, paths []string) {
	if len(paths) == 0 {
		return
	}
	all := map[string][]string{}
	maps.Copy(all, p.LeftOut)
	all[vol.Name] = slices.Compact(slices.Sorted(slices.Values(slices.Concat(all[vol.Name], paths))))
	p.LeftOut = all
}

func (p Part) has(vol state.Volume) bool {
	return p.Node == vol.Node && slices.ContainsFunc(p.Volumes, func(o state.Volume) bool { return volumes.ContainsVolume(o, vol) })
}

// hostPathUsers returns the keys of the services that must stop for an operation on a host path of a part: those that
// can write to it, also through its parent, and for a restore those that would keep seeing the replaced files. A mount
// of a system directory such as / is taken for that of a monitor. See also [unstoppedWriters].
func hostPathUsers(v *state.View, op *Operation, part Part, vol state.Volume) []string {
	host := realPath(v, vol.Node, part.HostPaths[vol.Name])
	sparesParents := op.sparesParents()
	isAffected := func(declarations *manifest.Stack, spec *manifest.Service) bool {
		for _, m := range mountsOf(spec) {
			other := realPath(v, vol.Node, declarations.HostPathOf(m.Kind, m.Source))
			if other == "" {
				continue
			}
			rel, isInside := hostpath.Inside(other, host)
			isSaved := other == host || isInside && !hostpath.IsWithinAny(rel, part.LeftOut[vol.Name])
			isAround := manifest.IsWithin(host, other) && !hostpath.IsUnsaved(other) && (!sparesParents || declarations.Name == op.Stack)
			if isSaved && op.Kind == Restore || (isSaved || isAround) && !m.ReadOnly {
				return true
			}
		}
		return false
	}
	keys := map[string]bool{}
	for stack := range v.Stacks.All() {
		for _, m := range membersOf(v, stack) {
			if isAffected(&m.rel.Stack, m.spec) {
				keys[m.key()] = true
			}
		}
	}
	for key, e := range v.Services.All() { // it may run, or return to, another version than the applied one
		stack, _, _ := strings.Cut(key, "/")
		_, rel := applied(v, stack)
		if isAffected(&rel.Stack, v.ServiceSpec(e.Value.Target)) || isAffected(&rel.Stack, v.ServiceSpec(e.Value.Stable)) {
			keys[key] = true
		}
	}
	maps.DeleteFunc(keys, func(key string, _ bool) bool { return isOnOtherMachine(v, key, vol.Node) })
	for _, e := range v.Tasks.All() {
		if _, rel := applied(v, e.Value.Stack); e.Value.Node == vol.Node && isAffected(&rel.Stack, v.ServiceSpec(e.Value.Spec)) {
			keys[e.Value.Key()] = true
		}
	}
	return state.Keys(keys)
}

// sparesParents reports whether the operation leaves the services of other stacks running that mount a parent of its
// data. A file browser would otherwise stop for the backup of each stack.
func (op *Operation) sparesParents() bool {
	return op.Kind == Backup && (op.Trigger == Scheduled || op.Trigger == Manual)
}

// unstoppedWriters returns the keys of those services for a part.
func unstoppedWriters(v *state.View, op *Operation, part Part) (keys []string) {
	for _, vol := range part.Volumes {
		if part.HostPaths[vol.Name] == "" || !op.sparesParents() || !op.stops(part) {
			continue
		}
		stopped := hostPathUsers(v, op, part, vol)
		for _, key := range hostPathUsers(v, &Operation{Kind: Backup}, part, vol) {
			if !slices.Contains(stopped, key) && !slices.Contains(keys, key) {
				keys = append(keys, key)
			}
		}
	}
	return keys
}

// isOnOtherMachine reports whether the host paths of a service are those of another node than the given one.
func isOnOtherMachine(v *state.View, service, node string) bool {
	svc, _ := v.Services.Get(service)
	spec := v.ServiceSpec(svc.Value.Target)
	if !nodes.NewCache(v).MeetsConstraints(spec, node) {
		return isLeaving(v, service, node) || isGlobal(spec)
	}
	last, isKnown := state.Residences.Get(v, service)
	hasOneNode := isKnown && spec.Replicas <= 1 && spec.Autoscale == nil
	return hasOneNode && last.Value.Node != node && IsReachable(v, last.Value.Node) && !isLeaving(v, service, last.Value.Node)
}
