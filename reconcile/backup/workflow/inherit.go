package workflow

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file lets snapshots follow a volume when its service or stack is renamed, or its service moves to another stack.
// They never pass to another source. A host path has no owner, so its dumps stay with their stack.

// formerHistories are those of services that no longer have a backup policy, for as long as their volumes exist.
const formerHistories state.Records[volumes.BackupHistory] = "former-backup-history"

func init() { state.Declare(formerHistories) }

// JoinSeries returns the snapshots as retention sees them. One counts as the part's own if its service is gone, and
// the part has all its volumes. While those are damaged, retention sees only the temporary ones, because any other may
// be the last that restores.
func JoinSeries(v *state.View, stack string, part volumes.Part, all []volumes.Snapshot) []volumes.Snapshot {
	all = slices.Clone(all)
	if DamageOf(v, stack, part) != "" {
		all = slices.DeleteFunc(all, func(s volumes.Snapshot) bool { return s.Trigger != Preupload })
	}
	for i, s := range all {
		if !part.Inherits(s) || coverage.MemberOf(v, s.Stack, s.Service).Spec.Name != "" {
			continue
		}
		paths := map[string]string{}
		for _, vol := range part.Volumes {
			if s.Has(vol) {
				paths[volumes.SnapshotVolumeName(vol)] = s.Volumes[s.NameOf(vol)]
			}
		}
		if len(paths) == len(s.Volumes) {
			all[i].Stack = stack
			all[i].Service = part.Service
			all[i].Volumes = paths
		}
	}
	return all
}

// inheritResults gives each part without a snapshot the last result of its volumes under a former name.
func (p *planner) inheritResults(stack string) {
	for _, part := range p.coverage.PartsOf(stack) {
		key := state.ServiceKey(stack, part.Service)
		e, isKnown := volumes.BackupHistories.Get(p.v, key)
		if !isKnown || e.Value.Results[part.Replica].Snapshot != "" || p.changes(volumes.BackupHistories.Key(key)) {
			continue // a change of the history causes another step
		}
		former := findFormerHistory(p.v, part)
		result := former.Results[part.Replica]
		if result.Snapshot == "" {
			continue
		}
		h := e.Value
		result.Error = h.Results[part.Replica].Error
		h.EnsureMaps()
		h.Results[part.Replica] = result
		h.Source = former.Source
		h.Repository = former.Repository
		h.Saved[part.Replica] = former.Saved[part.Replica]
		h.SetDump(part.Replica, former.Dumps[part.Replica])
		p.items = append(p.items, state.Item{volumes.BackupHistories.Put(key, e.Version, h)})
	}
}

// findFormerHistory returns the one with the newest snapshot that a part inherits, or an empty one.
func findFormerHistory(v *state.View, part volumes.Part) (newest volumes.BackupHistory) {
	for _, e := range formerHistories.All(v) {
		h := e.Value
		isReadable := !part.InPlace && h.Source == part.Source && h.Repository == part.Policy.Repository
		isNewer := h.Results[part.Replica].LastSuccess.After(newest.Results[part.Replica].LastSuccess)
		isElsewhere := slices.ContainsFunc(h.Saved[part.Replica], func(vol state.Volume) bool {
			return vol.Kind == manifest.MountBind && vol.Node != part.Node
		})
		if isReadable && isNewer && !isElsewhere && volumes.Group(h.Saved[part.Replica]).Overlaps(part.Volumes) {
			newest = h
		}
	}
	return newest
}

// collectHistories sets aside the histories of removed policies, and deletes them with their volumes.
func (p *planner) collectHistories() {
	for key, e := range p.v.Records.Below(volumes.BackupHistories.Key("")) {
		name := strings.TrimPrefix(key, volumes.BackupHistories.Key(""))
		stack, service, _ := strings.Cut(name, "/")
		if coverage.MemberOf(p.v, stack, service).Spec.Backup != nil {
			continue
		}
		item := state.Item{state.Delete[state.Record](key, e.Version)}
		if h, _ := volumes.BackupHistories.Get(p.v, name); h.Value.HasVolume(p.v) {
			former, _ := formerHistories.Get(p.v, name)
			item = append(item, formerHistories.Put(name, former.Version, h.Value))
		}
		p.items = append(p.items, item)
	}
	for name, e := range formerHistories.All(p.v) {
		if !e.Value.HasVolume(p.v) && !p.changes(formerHistories.Key(name)) {
			p.items = append(p.items, state.Item{formerHistories.Delete(name, e.Version)})
		}
	}
}
