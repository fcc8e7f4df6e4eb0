package coverage

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file backs up shared storage. It has no volume record, so one of its writers saves it from one of its nodes.

// sharedNode stands for the node in the keys of [Sizes].
const sharedNode = "shared"

// sharedStorageOf returns what a service writes to, without nodes.
func sharedStorageOf(m Member) (all []state.Volume) {
	for container, mount := range MountsOf(m.Spec) {
		if mount.ReadOnly || !mount.Shared || !m.Release.Stack.CanSaveShared(mount) {
			continue
		}
		vol := state.Volume{Kind: mount.Kind, Name: data.VolumeName(m.Stack.Name, container, 1, mount), Stack: m.Stack.Name}
		if !slices.Contains(all, vol) {
			all = append(all, vol)
		}
	}
	return all
}

// SharedWriters returns the services that write to shared storage, on any node.
func (c *Index) SharedWriters(vol state.Volume) []Member {
	c.indexMounts()
	return slices.DeleteFunc(slices.Clone(c.writers[vol.Name]), func(m Member) bool {
		isSame := func(o state.Volume) bool { return o.Kind == vol.Kind && o.Name == vol.Name }
		return !slices.ContainsFunc(sharedStorageOf(m), isSame)
	})
}

// sharedClaimants returns those of a source whose policies ask for its files. The first one saves it.
func (c *Index) sharedClaimants(source string, vol state.Volume) []Member {
	return slices.DeleteFunc(c.SharedWriters(vol), func(m Member) bool {
		policy := m.Spec.Backup
		savesFiles := policy != nil && policy.Consistency != manifest.ConsistencyDump
		isSystem := vol.Kind == manifest.MountBind && volumes.IsUnsavedPath(vol.Name)
		return m.Stack.Source != source || !savesFiles || isSystem || !m.MountsUnexcluded(vol)
	})
}

// sharedParts returns a separate part for each shared storage that a service saves.
func (c *Index) sharedParts(m Member, origin state.BackupOrigin) (parts []volumes.Part) {
	if c.View.Format < state.LargeDataFormat {
		return nil
	}
	for _, vol := range sharedStorageOf(m) {
		if all := c.sharedClaimants(m.Stack.Source, vol); len(all) == 0 || all[0].Key() != m.Key() {
			continue
		}
		part := volumes.Part{BackupOrigin: origin, Replica: volumes.SeparateReplica("", vol), IsShared: true}
		if part.Node = c.chooseReader(m, part.Replica); part.Node == "" {
			continue
		}
		vol.Node = part.Node
		part.Add(vol, m.Release.Stack.HostPathOf(vol.Kind, vol.Name))
		part.Policy.MaxSize = cmp.Or(part.Policy.MaxSize, manifest.LargeDirectory)
		isReplicated := func(w Member) bool { return !data.HasOneReplica(w.Spec) }
		if slices.ContainsFunc(c.SharedWriters(vol), isReplicated) {
			part.Policy.Consistency = manifest.ConsistencyLive
		}
		parts = append(parts, part)
	}
	return parts
}

// chooseReader returns the node that saves a series of a service's shared storage, or "". It stays with the last one,
// which has the cache and perhaps the repository.
func (c *Index) chooseReader(m Member, series string) string {
	var candidates []string
	history, _ := volumes.BackupHistories.Get(c.View, m.Key())
	for _, vol := range history.Value.Saved[series] {
		candidates = append(candidates, vol.Node)
	}
	for _, e := range c.View.TasksOf(m.Key()) {
		candidates = append(candidates, e.Value.Node)
	}
	for _, id := range append(candidates, c.View.Nodes.Keys()...) {
		if volumes.IsReachable(c.View, id) && m.IsMeantFor(c.View, id) && nodes.CheckConstraints(c.View, m.Spec, id) == "" {
			return id
		}
	}
	return ""
}

// IsMeasured reports whether a key of [Sizes] still has its volume or shared storage.
func (c *Index) IsMeasured(key string) bool {
	if !strings.HasPrefix(key, sharedNode+"/") {
		return c.View.Volumes.Has(key)
	}
	hasKey := func(vol state.Volume) bool { return SizeKey(volumes.Part{IsShared: true}, vol) == key }
	return slices.ContainsFunc(MembersOutside(c.View, ""), func(m Member) bool {
		return slices.ContainsFunc(sharedStorageOf(m), hasKey)
	})
}
