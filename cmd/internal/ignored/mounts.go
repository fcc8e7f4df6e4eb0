package ignored

import (
	"context"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// This file compares the ignored files that a stack mounts with the stored ones.

// compareFiles returns a change for each file that differs, cannot be stored, or is no longer in the checkout.
func (c Checkout) compareFiles(ctx context.Context, s *render.StackSurvey) (changes []Change, err error) {
	files, err := Files(c.Options.Root, c.Options.Ignored, c.withHostPaths(s))
	if err != nil {
		return nil, err
	}
	stored := map[string]manifest.VariableSet{} // by path
	for _, set := range c.Options.Values.Sets {
		if set.Mounted && set.Stack == s.Name && len(set.Variables) == 1 {
			name := path.Join(s.Dir, set.File)
			stored[name] = set
			if _, err := os.Lstat(filepath.Join(c.Options.Root, name)); os.IsNotExist(err) {
				change := Change{Path: name, Surplus: []string{set.Variables[0].Name}}
				change.VariableScope = set.VariableScope
				changes = append(changes, change)
			}
		}
	}
	for _, f := range files {
		change := Change{VariableSet: f.Set, Path: f.Path, Obstacle: f.Obstacle, isOnNode: f.IsWritable}
		change.Source, change.Stack = c.Options.Source, s.Name
		if old, isStored := stored[f.Path]; isStored && f.Obstacle == "" {
			isEqual, err := api.CompareVariables.Call(ctx, c.Client, change.VariableSet)
			if err != nil {
				return nil, err
			}
			was, now := old.Variables[0], f.Set.Variables[0]
			if was.Value = now.Value; isEqual[now.Name] && was == now {
				continue
			}
			change.Replaced = []string{now.Name}
		}
		changes = append(changes, change)
	}
	return changes, nil
}

// withHostPaths returns the survey without the mounts that use a host path since an adoption.
func (c Checkout) withHostPaths(s *render.StackSurvey) *render.StackSurvey {
	out := *s
	for entry := range strings.SplitSeq(c.hostFacts()[s.Name][compose.HostPathsVariable], ",") {
		if key, _, isValid := strings.Cut(strings.TrimSpace(entry), "="); isValid {
			name := path.Join(s.Dir, key)
			out.DataPaths = append(slices.Clip(out.DataPaths), name)
			out.Mounts = slices.DeleteFunc(slices.Clone(out.Mounts), func(m render.MountedPath) bool { return m.Path == name })
		}
	}
	return &out
}
