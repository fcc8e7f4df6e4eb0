package ignored

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// This file follows the data that a stack uses in place, after `git mv` has taken it along.

// findMoves returns the new host paths of each moved or renamed stack. Only the node of the data can tell them.
func (c Checkout) findMoves(ctx context.Context, stacks []render.StackSurvey, layout api.Layout) (changes []Change, err error) {
	if !layout.IsThisMachine() {
		return nil, nil
	}
	volumes, err := c.Client.Volumes(ctx)
	isGone := func(name string) bool {
		isAt := func(isHere bool) bool {
			return slices.ContainsFunc(volumes, func(v api.VolumeInfo) bool {
				return v.Kind == manifest.MountBind && manifest.IsWithin(v.Name, name) && isHere == (v.Node == layout.Node)
			})
		}
		_, absent := os.Lstat(name)
		return errors.Is(absent, fs.ErrNotExist) && (isAt(true) || !isAt(false))
	}
	facts := c.hostFacts()
	for i := range stacks {
		s := &stacks[i]
		var owner, paths string
		most := 0
		for _, name := range c.formerNames(s, stacks, facts) {
			if list, moved := movedPaths(facts[name][compose.HostPathsVariable], filepath.Join(c.Options.Root, s.Dir), isGone); moved > most {
				owner, paths, most = name, list, moved
			}
		}
		if most > 0 && !belongsElsewhere(s, stacks, layout) {
			change := Change{Path: s.Dir, IsMove: true}
			change.Source, change.Stack = c.Options.Source, s.Name
			change.Variables = []manifest.Variable{{Name: compose.HostPathsVariable, Value: paths, Plain: true}}
			if subnets := facts[owner][compose.SubnetsVariable]; subnets != "" && owner != s.Name {
				change.Variables = append(change.Variables, manifest.Variable{Name: compose.SubnetsVariable, Value: subnets, Plain: true})
			}
			changes = append(changes, change)
		}
	}
	return changes, err
}

// hostFacts returns the variables that adopt has stored about the host, by stack and name.
func (c Checkout) hostFacts() map[string]map[string]string {
	facts := map[string]map[string]string{}
	for _, set := range c.Options.Values.Sets {
		for _, v := range set.Variables {
			if set.Stack == "" || set.File != "" || !isHostFact(v.Name) {
				continue
			}
			if facts[set.Stack] == nil {
				facts[set.Stack] = map[string]string{}
			}
			facts[set.Stack][v.Name] = v.Value
		}
	}
	return facts
}

// formerNames returns the names under which the paths of a stack may be stored: its own, or for a new stack the deployed
// ones that the checkout no longer has.
func (c Checkout) formerNames(s *render.StackSurvey, all []render.StackSurvey, facts map[string]map[string]string) []string {
	isDeployed := func(name string) bool {
		return slices.ContainsFunc(c.Options.Values.Deployed(), func(d manifest.DeployedStack) bool { return d.Name == name })
	}
	if isDeployed(s.Name) || facts[s.Name] != nil {
		return []string{s.Name}
	}
	return slices.DeleteFunc(state.Keys(facts), func(name string) bool {
		return !isDeployed(name) || slices.ContainsFunc(all, func(other render.StackSurvey) bool { return other.Name == name })
	})
}

// movedPaths updates the entries of [compose.HostPathsVariable] whose path is gone, and exists below dir instead.
func movedPaths(list, dir string, isGone func(string) bool) (_ string, moved int) {
	entries := strings.Split(list, ",")
	for i, entry := range entries {
		key, old, _ := strings.Cut(strings.TrimSpace(entry), "=")
		next := filepath.Join(dir, key)
		if _, err := os.Lstat(next); err == nil && old != "" && isGone(old) && !strings.Contains(next, ",") {
			entries[i], moved = key+"="+next, moved+1
		}
	}
	return strings.Join(entries, ","), moved
}
