package workflow

import (
	"cmp"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file records what the snapshots of a volume contain, and finds it in them under a former path.

// recordContent returns the changes that describe the snapshots of a successful backup.
func recordContent(v *state.View, op *volumes.Operation) (item state.Item) {
	seen := map[string]bool{}
	for _, part := range op.Parts {
		if op.Error != "" || part.Snapshot.ID == "" || !part.NeedsSizes() {
			continue
		}
		for _, vol := range part.Volumes {
			key := coverage.SizeKey(part, vol)
			e, _ := coverage.Sizes.Get(v, key)
			if part.IsSeparate() && vol == part.Volumes[0] {
				e.Value = withFinishedUpload(v, op, e.Value)
			}
			saved := &e.Value.Saved
			saved.Gaps = part.LeftOut[vol.Name]
			if part.Snapshot.Suspect == "" {
				saved.LastGood = part.Snapshot.Time
			}
			if e.Value.Bytes > 0 {
				saved.Filled = volumes.PartSnapshot{ID: part.Snapshot.ID, Time: part.Snapshot.Time, Bytes: e.Value.Bytes}
				saved.Emptied = time.Time{}
			} else {
				saved.Emptied = cmp.Or(saved.Emptied, part.Snapshot.Time)
			}
			if !seen[key] {
				item = append(item, coverage.Sizes.Set(key, e.Value))
			}
			seen[key] = true
		}
	}
	return item
}

// AddFormerPaths adds to a snapshot of a stack those host paths of a part that it has under another name: inside a
// parent directory, or at the path that the service mounted in their place.
func AddFormerPaths(v *state.View, stack string, part volumes.Part, s *volumes.Snapshot) {
	if s.Stack != stack || s.Consistency == manifest.ConsistencyDump || part.InPlace {
		return
	}
	for _, vol := range part.Volumes {
		if vol.Kind != manifest.MountBind || s.Has(vol) || addFromParent(s, vol, vol.Name) || s.Service != part.Service {
			continue
		}
		if former := formerPathOf(v, s, vol); former != "" {
			addFromParent(s, vol, former)
		}
	}
}

// addFromParent lists a volume in a snapshot if that has the host path source, or a directory around it.
func addFromParent(s *volumes.Snapshot, vol state.Volume, source string) bool {
	for dir := source; dir != path.Dir(dir); dir = path.Dir(dir) {
		parent := s.NameOf(state.Volume{Kind: manifest.MountBind, Name: dir, Stack: s.Stack})
		if parent == "" {
			continue
		}
		var gaps []string
		for _, gap := range s.LeftOut[parent] {
			if manifest.IsWithin(source, path.Join(dir, gap)) {
				return false
			}
			if rel, isInside := volumes.PathInside(path.Join(dir, gap), source); isInside {
				gaps = append(gaps, rel)
			}
		}
		name := volumes.SnapshotVolumeName(vol)
		s.Volumes[name] = s.Volumes[parent] + strings.TrimPrefix(source, dir)
		if len(gaps) > 0 {
			s.LeftOut[name] = gaps
		}
		return true
	}
	return false
}

// formerPathOf returns the host path that the snapshot's service had where it now has a volume, or "". The stack's
// history must still have that revision.
func formerPathOf(v *state.View, s *volumes.Snapshot, vol state.Volume) string {
	now := coverage.MemberOf(v, s.Stack, s.Service)
	targets := now.WritableTargets(vol)
	for _, outcome := range now.Stack.History {
		if outcome.Revision.Commit != s.Revision.Commit {
			continue
		}
		release, _ := v.Releases.Get(outcome.Release)
		for _, m := range coverage.MountsOf(v.ServiceSpec(release.Value.Services[s.Service])) {
			isReplaced := m.Kind == manifest.MountBind && slices.Contains(targets, m.Target)
			if isReplaced && !now.Writes(state.Volume{Kind: m.Kind, Name: m.Source}) {
				return m.Source
			}
		}
	}
	return ""
}
