package settings

import (
	"cmp"
	"path"
	"slices"

	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Scope is gitops.yaml as it applies to one stack in one cluster.
type Scope struct {
	File    *File
	Entry   Stack // the zero value if the stack has no entry
	Line    int   // of the entry, or 0
	Cluster string

	NodeVars map[string]yamlfile.Scalar // of the node for which the stack is listed
}

// Pos returns the position of the stack's entry.
func (s Scope) Pos() manifest.Pos { return manifest.Pos{File: s.File.Path, Line: s.Line} }

// Vars returns a new map with the variables of the stack. Later ones win: source, cluster, node, stack.
func (s Scope) Vars() map[string]string {
	out := map[string]string{}
	for _, vars := range []map[string]yamlfile.Scalar{
		s.File.Vars, s.File.Clusters[s.Cluster].Vars, s.NodeVars, s.Entry.Vars, s.Entry.Clusters[s.Cluster].Vars,
	} {
		for name, value := range vars {
			out[name] = string(value)
		}
	}
	return out
}

// Profiles returns the enabled profiles and the extra ones, sorted.
func (s Scope) Profiles(extra []string) []string {
	return union(extra, s.File.Profiles, s.File.Clusters[s.Cluster].Profiles,
		s.Entry.Profiles, s.Entry.Clusters[s.Cluster].Profiles)
}

// OverrideFiles returns the files that are merged last in this cluster, for a stack in dir.
func (s Scope) OverrideFiles(dir string) (files []string) {
	for _, name := range s.Entry.Clusters[s.Cluster].Files {
		files = append(files, path.Join(dir, name))
	}
	return files
}

// SharedInputs returns the values outside the stack's entry that affect a stack, for the key of a cache.
func (s Scope) SharedInputs() []any {
	f := s.File
	return []any{
		f.Path, s.Cluster, s.Vars(), s.Profiles(nil), s.placement(),
		f.Defaults, f.Windows, f.Policy, f.DataRoot, f.StrictVariables, f.VolumePlugins, f.AllowFrom,
		f.Line("defaults", -1), f.Line("policy", -1), f.Line("dataRoot", -1),
	}
}

func (s Scope) placement() extension.Placement {
	cluster := s.File.Clusters[s.Cluster]
	rebalance := cmp.Or(cluster.Rebalance, s.File.Rebalance)
	return extension.Placement{
		Pack:      cmp.Or(cluster.Placement, s.File.Placement) == extension.Binpack,
		Rebalance: rebalance != nil && *rebalance,
	}
}

func union(lists ...[]string) []string {
	all := slices.Concat(lists...)
	slices.Sort(all)
	return slices.Compact(all)
}
