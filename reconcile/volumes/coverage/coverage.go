// Package coverage finds the services that can write to a piece of data, the one that backs it up, and the paths that
// its backup leaves out.
package coverage

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// HostPathOf returns the host path that holds a volume's data, or "" if gitopsd or a driver manages it.
func HostPathOf(v *state.View, vol state.Volume) string {
	_, rel := Applied(v, vol.Stack)
	return rel.Stack.HostPathOf(vol.Kind, vol.Name)
}

// Index says for one view which services write to a volume, and which back it up.
type Index struct {
	View *state.View
	// writers has the services of all stacks that can write to a named volume or host path, by its name. It is built
	// on first use.
	writers map[string][]Member
	// readers has those that include a read-only host path in their backups. It is built with writers.
	readers map[string][]Member
}

// New returns the index of a view.
func New(v *state.View) *Index { return &Index{View: v} }

// WritersOf returns the services that can write to a volume through a mount of exactly that volume.
func (c *Index) WritersOf(vol state.Volume) []Member {
	if vol.Kind != manifest.MountBind && vol.Kind != manifest.MountVolume {
		return slices.DeleteFunc(MembersOf(c.View, vol.Stack), func(m Member) bool {
			return !m.Writes(vol) && m.Spec.Name != vol.Service
		})
	}
	c.indexMounts()
	return slices.DeleteFunc(slices.Clone(c.writers[vol.Name]), func(m Member) bool { return !c.usesCopy(m, vol) })
}

// indexMounts builds writers and readers once.
func (c *Index) indexMounts() {
	if c.writers != nil {
		return
	}
	c.writers = map[string][]Member{}
	c.readers = map[string][]Member{}
	for stack := range c.View.Stacks.All() {
		for _, m := range MembersOf(c.View, stack) {
			for _, mount := range MountsOf(m.Spec) {
				isNamed := mount.Kind == manifest.MountBind || mount.Kind == manifest.MountVolume
				if isNamed && !mount.ReadOnly && !slices.Contains(c.writers[mount.Source], m) {
					c.writers[mount.Source] = append(c.writers[mount.Source], m)
				}
				if m.Spec.Backup.IncludesReadOnly(mount) {
					c.readers[mount.Source] = append(c.readers[mount.Source], m)
				}
			}
		}
	}
}

// usesCopy reports whether a service that mounts a host path or a named volume means the one on the volume's node.
// Unrelated services may have the same path or name on other nodes.
func (c *Index) usesCopy(m Member, vol state.Volume) bool {
	if vol.Kind == manifest.MountBind && IsGlobal(m.Spec) {
		return nodes.CheckConstraints(c.View, m.Spec, vol.Node) == ""
	}
	isNamed := vol.Kind == manifest.MountBind || vol.Kind == manifest.MountVolume
	return !isNamed || data.UsesCopy(c.View, m.Stack.Name, m.Spec, vol)
}

// selects reports whether the policy of a service asks for a volume, whatever its size.
func (c *Index) selects(m Member, vol state.Volume) bool {
	if !volumes.IsInBackupPolicy(m.Stack.Name, m.Spec, vol) || !m.IsMeantFor(c.View, vol.Node) {
		return false
	}
	policy := m.Spec.Backup
	host := m.Release.Stack.HostPathOf(vol.Kind, vol.Name)
	if host == "" {
		isBackedUp := volumes.IsBackedUp(&m.Release.Stack, m.Spec, vol) && c.usesCopy(m, vol)
		return isBackedUp && (!policy.Default || c.answersFor(m, vol))
	}
	isRequested := m.includes(vol) || policy.MaxSize > 0 && !volumes.IsUnsavedPath(host)
	if !isRequested || policy.Consistency == manifest.ConsistencyDump {
		return false
	}
	if vol.Kind == manifest.MountVolume {
		return vol.Stack == m.Stack.Name && m.Writes(vol)
	}
	return (m.Writes(vol) || m.includes(vol)) && c.usesCopy(m, vol)
}

// answersFor reports whether the default policy of a service applies to a volume that it mounts. A reader stands in
// for the writers of other stacks, because only the stack that owns a volume can back it up.
func (c *Index) answersFor(m Member, vol state.Volume) bool {
	if m.Writes(vol) || m.Spec.Name == vol.Service {
		return true
	}
	writers := c.WritersOf(vol)
	return len(writers) > 0 && !slices.ContainsFunc(writers, func(w Member) bool { return w.Stack.Name == vol.Stack })
}

// Claimants returns the services of a source whose policies ask for a volume. The first one saves it for all that have
// the default policy.
func (c *Index) Claimants(source string, vol state.Volume) []Member {
	var all []Member
	if vol.Kind == manifest.MountBind {
		all = c.WritersOf(vol)
		all = append(all, c.readers[vol.Name]...)
	} else {
		all = MembersOf(c.View, vol.Stack)
	}
	all = slices.DeleteFunc(all, func(m Member) bool {
		return m.Stack.Source != source || !c.selects(m, vol) && !c.dumpsInPlace(m, vol)
	})
	rank := func(m Member) int {
		switch {
		case !volumes.IsPlainDefault(m.Spec.Backup):
			return 0
		case vol.Kind == manifest.MountBind && !m.Writes(vol):
			return 4
		case m.Spec.Job() || !m.MountsUnexcluded(vol): // the latter writes through a parent directory
			return 3
		case m.Stack.Name != vol.Stack:
			return 2
		}
		return 1
	}
	slices.SortStableFunc(all, func(a, b Member) int { return cmp.Compare(rank(a), rank(b)) })
	return all
}

func (c *Index) dumpsInPlace(m Member, vol state.Volume) bool {
	isDump := m.Spec.Backup != nil && m.Spec.Backup.Consistency == manifest.ConsistencyDump
	return isDump && slices.ContainsFunc(c.Candidates(m), func(p volumes.Part) bool { return p.InPlace && p.Has(vol) })
}

// IsSavedByOther reports whether the default policy of a service leaves a volume to another service.
func (c *Index) IsSavedByOther(m Member, vol state.Volume) bool {
	if !volumes.IsPlainDefault(m.Spec.Backup) {
		return false
	}
	all := c.Claimants(m.Stack.Source, vol)
	return len(all) > 0 && all[0].Key() != m.Key()
}

// sharers returns the services whose include and exclude lists apply to a volume of a part.
func (c *Index) sharers(stack string, part volumes.Part, vol state.Volume) []Member {
	claimants := c.Claimants
	if part.IsShared {
		claimants = c.sharedClaimants
	}
	return slices.DeleteFunc(slices.Clone(claimants(part.Source, vol)), func(m Member) bool {
		isOwn := m.Key() == state.ServiceKey(stack, part.Service)
		return !isOwn && (!part.Policy.Default || !m.Spec.Backup.Default)
	})
}

// DeclaredGaps returns the relative paths in a volume that are not saved with it: excluded directories, and data in a
// host path that has a record, and so a backup, of its own.
func (c *Index) DeclaredGaps(stack string, part volumes.Part, vol state.Volume) (gaps []string) {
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
		gaps = append(gaps, c.InnerData(vol.Node, host)...)
	}
	slices.Sort(gaps)
	var outermost []string
	for _, gap := range gaps {
		if !volumes.IsWithinAny(gap, outermost) {
			outermost = append(outermost, gap)
		}
	}
	return outermost
}

// InnerData returns the relative paths in a host path that have a record of their own, and a writer.
func (c *Index) InnerData(node, host string) (paths []string) {
	for _, e := range c.View.Volumes.Below(node + "/") {
		rel, isInside := volumes.PathInside(realPath(c.View, node, c.locationOf(e.Value)), realPath(c.View, node, host))
		if isInside && len(c.WritersOf(e.Value)) > 0 {
			paths = append(paths, rel)
		}
	}
	return paths
}

// locationOf is [HostPathOf], and also returns the place of a data directory below the data root of its stack.
func (c *Index) locationOf(vol state.Volume) string {
	if _, rel := Applied(c.View, vol.Stack); identity.RootOf(rel.Stack.DataRoot, vol) != "" && !vol.Own {
		return path.Join(rel.Stack.DataRoot, strings.TrimPrefix(vol.Name, vol.Stack+"/"))
	}
	return HostPathOf(c.View, vol)
}

// AddGaps sets [volumes.Part.LeftOut] when an operation begins. A backup adds what it finds on the disk later.
func AddGaps(v *state.View, op *volumes.Operation, part *volumes.Part) {
	c := New(v)
	for _, vol := range part.Volumes {
		part.LeaveOut(vol, c.DeclaredGaps(op.Stack, *part, vol))
		if len(op.Lost) > 0 {
			vol.Node = op.LostNode()
			part.LeaveOut(vol, c.DeclaredGaps(op.Stack, *part, vol))
		}
		if size, _ := Sizes.Get(v, SizeKey(*part, vol)); op.Kind == volumes.Restore {
			part.LeaveOut(vol, size.Value.Repositories)
		}
	}
}

// MayMigrate reports whether a service writes to a volume that is more than logs.
func (c *Index) MayMigrate(m Member, vol state.Volume) bool {
	isOfImage := vol.Kind == manifest.MountAnonymous && vol.Stack == m.Stack.Name && vol.Service == m.Spec.Name
	if !isOfImage && !m.Writes(vol) || vol.Removing != nil || vol.Unwritten {
		return false
	}
	host := HostPathOf(c.View, vol)
	isDisposable := manifest.IsWithin(host, "/var/log") || host == "/var/cache"
	return !isDisposable && c.usesCopy(m, vol)
}
