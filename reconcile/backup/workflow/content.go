package workflow

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/disk/hostpath"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain"
)

// This file compares what the snapshots of a volume contain with what the volume and its policy are now.

// emptiedTime is how long an emptied directory is reported. Some are emptied in normal use, such as an inbox.
const emptiedTime = 7 * 24 * time.Hour

// savedContent describes the snapshots of one volume.
type savedContent struct {
	Gaps     []string  `json:"gaps,omitempty"`    // what the last one has left out
	LastGood time.Time `json:"lastGood,omitzero"` // of the last one that was not suspect
	Filled   Snapshot  `json:"filled,omitzero"`   // the last one in which the volume had data
	Emptied  time.Time `json:"emptied,omitzero"`  // of the first one after that
}

// recordContent returns the changes that describe the snapshots of a successful backup.
func recordContent(v *state.View, op *Operation) (item state.Item) {
	seen := map[string]bool{}
	for _, part := range op.Parts {
		if op.Error != "" || part.Snapshot.ID == "" || !part.needsSizes() {
			continue
		}
		for _, vol := range part.Volumes {
			e, _ := sizes.Get(v, Key(vol))
			saved := &e.Value.Saved
			saved.Gaps = part.LeftOut[vol.Name]
			if part.Snapshot.Suspect == "" {
				saved.LastGood = part.Snapshot.Time
			}
			if e.Value.Bytes > 0 {
				saved.Filled = Snapshot{ID: part.Snapshot.ID, Time: part.Snapshot.Time, Bytes: e.Value.Bytes}
				saved.Emptied = time.Time{}
			} else {
				saved.Emptied = cmp.Or(saved.Emptied, part.Snapshot.Time)
			}
			if !seen[Key(vol)] {
				item = append(item, sizes.Set(Key(vol), e.Value))
			}
			seen[Key(vol)] = true
		}
	}
	return item
}

// doubtContent says why the last snapshot may not bring back what a user expects of a volume, or returns a zero reason.
func (c *coverage) doubtContent(stack string, part Part, vol state.Volume, now time.Time) state.Reason {
	if !part.needsSizes() {
		return state.Reason{}
	}
	e, _ := sizes.Get(c.v, Key(vol))
	saved := e.Value.Saved
	if saved.Filled.ID != "" && !saved.Emptied.IsZero() && now.Sub(saved.Emptied) < emptiedTime {
		why := state.Reason{ID: catalog.BackupSuspect, Message: fmt.Sprintf("%s had %s, and was empty at its last backup",
			vol.Name, plain.Size(saved.Filled.Bytes))}
		return why.Advise("if that is a loss, run `gitopsctl volume restore %s %.8s`", manifest.ShellWord(Key(vol)), saved.Filled.ID)
	}
	if len(saved.Gaps) == 0 {
		return state.Reason{}
	}
	current := slices.Concat(c.declaredGaps(stack, part, vol), e.Value.Mounts, e.Value.Repositories)
	lacking := slices.DeleteFunc(saved.Gaps, func(gap string) bool { return hostpath.IsWithinAny(gap, current) })
	if len(lacking) == 0 {
		return state.Reason{}
	}
	why := state.Reason{ID: catalog.BackupIncomplete, Message: "the last snapshot of " + vol.Name + " lacks " + state.ListSome(lacking)}
	return why.Advise("run `gitopsctl volume backup %s`", stack)
}

func (c *coverage) contentNotices(m member, now time.Time) (notices []api.Notice) {
	for _, part := range c.serviceParts(m) {
		for _, vol := range part.Volumes {
			why := c.doubtContent(m.stack.Name, part, vol, now)
			if why.ID != "" && lastResult(c.v, m.stack.Name, part).Suspect == "" { // that has a notice of its own
				notices = append(notices, api.Notice{Stack: m.stack.Name, Service: part.Service, Reason: why})
			}
		}
	}
	return notices
}

// AddFormerPaths adds to a snapshot of a stack those host paths of a part that it has under another name: inside a
// parent directory, or at the path that the service mounted in their place.
func AddFormerPaths(v *state.View, stack string, part Part, s *api.Snapshot) {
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
func addFromParent(s *api.Snapshot, vol state.Volume, source string) bool {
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
			if rel, isInside := hostpath.Inside(path.Join(dir, gap), source); isInside {
				gaps = append(gaps, rel)
			}
		}
		name := api.SnapshotVolumeName(vol)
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
func formerPathOf(v *state.View, s *api.Snapshot, vol state.Volume) string {
	now := memberOf(v, s.Stack, s.Service)
	targets := now.writableTargets(vol)
	for _, outcome := range now.stack.History {
		if outcome.Revision.Commit != s.Revision.Commit {
			continue
		}
		release, _ := v.Releases.Get(outcome.Release)
		for _, m := range mountsOf(v.ServiceSpec(release.Value.Services[s.Service])) {
			isReplaced := m.Kind == manifest.MountBind && slices.Contains(targets, m.Target)
			if isReplaced && !now.writes(state.Volume{Kind: m.Kind, Name: m.Source}) {
				return m.Source
			}
		}
	}
	return ""
}
