package workflow

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file lets snapshots follow a volume when its service or stack is renamed, or its service moves to another stack.
// They never pass to another source. A host path has no owner, so its dumps stay with their stack.

// formerHistories are those of services that no longer have a backup policy, for as long as their volumes exist.
const formerHistories state.Records[history] = "former-backup-history"

func init() { state.Declare(formerHistories) }

// Inherits reports whether a snapshot, which any stack may have taken, has one of the part's volumes.
func (p Part) Inherits(s api.Snapshot) bool {
	return !p.InPlace && s.Source == p.Source && slices.ContainsFunc(p.Volumes, func(vol state.Volume) bool {
		return s.Has(vol) && (vol.Kind != manifest.MountBind || s.NodeID == vol.Node) // each node has its own
	})
}

// MayUse reports whether the operation may read a snapshot for one of its parts.
func (op *Operation) MayUse(part Part, s api.Snapshot) bool {
	if op.Foreign || s.Stack == op.Stack && s.Source == part.Source {
		return true
	}
	if len(op.Lost) > 0 {
		part.Volumes = onNode(part.Volumes, op.lostNode())
	}
	isLacking := func(vol state.Volume) bool {
		isSkipped := op.Rehearse && vol.Unwritten
		return !s.Has(vol) && !isSkipped
	}
	return part.Inherits(s) && !slices.ContainsFunc(part.Volumes, isLacking)
}

// JoinSeries returns the snapshots as retention sees them. One counts as the part's own if its service is gone, and
// the part has all its volumes. While those are damaged, retention sees only the temporary ones, because any other may
// be the last that restores.
func JoinSeries(v *state.View, stack string, part Part, all []api.Snapshot) []api.Snapshot {
	all = slices.Clone(all)
	if DamageOf(v, stack, part) != "" {
		all = slices.DeleteFunc(all, func(s api.Snapshot) bool { return s.Trigger != Preupload })
	}
	for i, s := range all {
		if !part.Inherits(s) || memberOf(v, s.Stack, s.Service).spec.Name != "" {
			continue
		}
		paths := map[string]string{}
		for _, vol := range part.Volumes {
			if s.Has(vol) {
				paths[api.SnapshotVolumeName(vol)] = s.Volumes[s.NameOf(vol)]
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
	for _, part := range p.coverage.partsOf(stack) {
		key := state.ServiceKey(stack, part.Service)
		e, isKnown := histories.Get(p.v, key)
		if !isKnown || e.Value.Results[part.Replica].Snapshot != "" || p.changes(histories.Key(key)) {
			continue // a change of the history causes another step
		}
		former := findFormerHistory(p.v, part)
		result := former.Results[part.Replica]
		if result.Snapshot == "" {
			continue
		}
		h := e.Value
		result.Error = h.Results[part.Replica].Error
		h.ensureMaps()
		h.Results[part.Replica] = result
		h.Source = former.Source
		h.Repository = former.Repository
		h.Saved[part.Replica] = former.Saved[part.Replica]
		h.setDump(part.Replica, former.Dumps[part.Replica])
		p.items = append(p.items, state.Item{histories.Put(key, e.Version, h)})
	}
}

// findFormerHistory returns the one with the newest snapshot that a part inherits, or an empty one.
func findFormerHistory(v *state.View, part Part) (newest history) {
	for _, e := range formerHistories.All(v) {
		h := e.Value
		isReadable := !part.InPlace && h.Source == part.Source && h.Repository == part.Policy.Repository
		isNewer := h.Results[part.Replica].LastSuccess.After(newest.Results[part.Replica].LastSuccess)
		isElsewhere := slices.ContainsFunc(h.Saved[part.Replica], func(vol state.Volume) bool {
			return vol.Kind == manifest.MountBind && vol.Node != part.Node
		})
		if isReadable && isNewer && !isElsewhere && Group(h.Saved[part.Replica]).Overlaps(part.Volumes) {
			newest = h
		}
	}
	return newest
}

// collectHistories sets aside the histories of removed policies, and deletes them with their volumes.
func (p *planner) collectHistories() {
	for key, e := range p.v.Records.Below(histories.Key("")) {
		name := strings.TrimPrefix(key, histories.Key(""))
		stack, service, _ := strings.Cut(name, "/")
		if memberOf(p.v, stack, service).spec.Backup != nil {
			continue
		}
		item := state.Item{state.Delete[state.Record](key, e.Version)}
		if h, _ := histories.Get(p.v, name); h.Value.hasVolume(p.v) {
			former, _ := formerHistories.Get(p.v, name)
			item = append(item, formerHistories.Put(name, former.Version, h.Value))
		}
		p.items = append(p.items, item)
	}
	for name, e := range formerHistories.All(p.v) {
		if !e.Value.hasVolume(p.v) && !p.changes(formerHistories.Key(name)) {
			p.items = append(p.items, state.Item{formerHistories.Delete(name, e.Version)})
		}
	}
}

// hasVolume reports whether a volume of the last snapshots is still on record.
func (h history) hasVolume(v *state.View) bool {
	for _, saved := range h.Saved {
		for _, e := range v.Volumes.All() {
			if Group(saved).Overlaps(Group{e.Value}) {
				return true
			}
		}
	}
	return false
}
