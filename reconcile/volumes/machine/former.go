package machine

import (
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file follows host paths from one machine to the next, where they may have other names.

// formerUse returns what the version that last ran has used.
func (s *Service) formerUse() Use {
	svc, _ := s.View.Services.Get(s.Key())
	hash := svc.Value.Stable
	if t := data.CurrentTask(s.View, state.SlotKey(s.Key(), 1)); t != nil {
		hash = t.Spec
	}
	if former := versionOf(s.View, s.Nodes, s.Key(), hash); former != nil {
		return former.Use
	}
	return Use{}
}

// counterpart returns the path that is mounted at the same place as another version's, or else has the same name.
func (u *Use) counterpart(p Path) (Path, bool) {
	at := slices.IndexFunc(u.Paths, func(o Path) bool { return o.container == p.container && o.target == p.target })
	if at < 0 {
		at = slices.IndexFunc(u.Paths, func(o Path) bool { return o.Name == p.Name })
	}
	if at < 0 {
		return p, false
	}
	return u.Paths[at], true
}

// PathChange is a host path of a service before and after an update.
type PathChange struct {
	Old, New string
	// Key is that of the old path's volume record, without the node. It is empty if it has none.
	Key string
}

// PathChanges pairs the host paths of the running version of a service with those of its applied one.
func PathChanges(v *state.View, key string) (changes []PathChange) {
	stack, name, _ := strings.Cut(key, "/")
	next := versionOf(v, nil, key, lookup.Applied(v, stack).Services[name])
	if next == nil {
		return nil
	}
	former := next.formerUse()
	for _, p := range next.Paths {
		if old, isKnown := former.counterpart(p); isKnown || len(former.Paths) == 0 {
			changes = append(changes, PathChange{Old: old.Name, New: p.Name, Key: old.Key})
		}
	}
	return changes
}

// supersededOn returns the record of an outdated original in which the service would write on a node, or nil.
func (c *chooser) supersededOn(node string) *state.Volume {
	for _, p := range c.Paths {
		for dir := p.Name; p.Key != "" && dir != "/" && dir != "."; dir = path.Dir(dir) {
			e := c.View.Volumes.Ref(state.VolumeKey(node, manifest.VolumeSuperseded, dir))
			if e == nil {
				continue
			}
			if found := c.Looker.at(node, p.Name); found != state.FoundNothing && found != state.FoundGone {
				return &e.Value
			}
		}
	}
	return nil
}

// ClearSuperseded returns the changes that unmark a host path, and those around it, for a service that starts with it.
// Its files are gone by then.
func ClearSuperseded(v *state.View, node, name string) (item state.Item) {
	for dir := name; path.IsAbs(dir) && dir != "/"; dir = path.Dir(dir) {
		if key := state.VolumeKey(node, manifest.VolumeSuperseded, dir); v.Volumes.Has(key) {
			change := state.Delete[state.Volume](key, 0)
			change.Force = true // another service of the plan may do the same
			item = append(item, change)
		}
	}
	return item
}

// withoutSuperseded removes the nodes from a choice that have only an outdated original of the service's data.
func (c *chooser) withoutSuperseded(choice Choice) Choice {
	allowed := choice.Nodes
	if len(allowed) == 0 && c.Home != "" {
		allowed = []string{c.Home}
	} else if len(allowed) == 0 {
		allowed = c.eligible
	}
	left := slices.DeleteFunc(slices.Clone(allowed), func(node string) bool { return c.supersededOn(node) != nil })
	switch {
	case choice.Blocker.ID != "" || len(left) == len(allowed):
	case len(left) == 0:
		return Choice{Blocker: c.explainSuperseded(*c.supersededOn(allowed[0]))}
	default:
		choice.Nodes = left
	}
	return choice
}
