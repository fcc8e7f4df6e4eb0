package settings

import (
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
)

// This file selects the stacks of a cluster. A stack that is not selected is pruned, so every doubt is an error.

// ClusterNames returns the sorted names under clusters.
func (s *File) ClusterNames() []string { return slices.Sorted(maps.Keys(s.Clusters)) }

// PossibleClusters returns the sorted names of the clusters that the file mentions and admits. The empty name stands for
// a cluster without one.
func (s *File) PossibleClusters() []string {
	if s.SelectsStacks() {
		return s.ClusterNames()
	}
	names := append(s.ClusterNames(), "")
	for i := range s.Stacks {
		names = slices.AppendSeq(names, maps.Keys(s.Stacks[i].Clusters))
	}
	slices.Sort(names)
	isImpossible := func(name string) bool { return name == previewCluster || s.CheckCluster(name) != nil }
	return slices.DeleteFunc(slices.Compact(names), isImpossible)
}

// SelectsStacks reports whether any stack is limited to some clusters.
func (s *File) SelectsStacks() bool { return s.firstSelection() >= 0 }

func (s *File) firstSelection() int {
	return slices.IndexFunc(s.Stacks, func(e Stack) bool { return e.Only != nil })
}

// CheckCluster returns a fault if the file lists clusters, but not this one.
func (s *File) CheckCluster(name string) *diag.Fault {
	if _, isKnown := s.Clusters[name]; isKnown {
		return nil
	}
	if !s.SelectsStacks() {
		return s.checkOverrides(name)
	}
	line, known := s.Line("stacks", s.firstSelection()), strings.Join(s.ClusterNames(), ", ")
	if name == "" {
		return diag.Faultf(line, "settings-value", "stacks are selected by cluster, but this cluster has no name; "+
			"start every server with --cluster and one of: %s", known)
	}
	return diag.Faultf(line, "settings-value", "stacks are selected by cluster, but clusters: lacks %q; add it, or "+
		"start every server with --cluster and one of: %s", name, known)
}

// previewCluster is the entry of clusters that applies to previews, in whichever cluster they run.
const previewCluster = "preview"

// checkOverrides returns the fault of an unlisted cluster, which would deploy without its overrides.
func (s *File) checkOverrides(name string) *diag.Fault {
	names := slices.DeleteFunc(s.ClusterNames(), func(name string) bool { return name == previewCluster })
	usesDefaults := name == "" && len(names) == 1 // a single entry can only differ from an unnamed cluster
	if len(names) == 0 || usesDefaults {
		return nil
	}
	line := 0
	if key, _ := yamlfile.Entry(s.root, "clusters"); key != nil {
		line = key.Line
	}
	fix := "start every server with --cluster and one of: " + strings.Join(names, ", ")
	if name == "" {
		return diag.Faultf(line, "settings-value", "settings differ by cluster, but this cluster has no name; %s", fix)
	}
	return diag.Faultf(line, "settings-value", "clusters: lacks %q; add it, or %s", name, fix)
}

// Selects reports whether a cluster runs the stack of an entry.
func (s *File) Selects(e *Stack, cluster string) bool {
	return e.Only == nil || slices.ContainsFunc(e.Only, func(selector string) bool { return s.matches(selector, cluster) })
}

// matches evaluates a cluster name, or conditions on labels that must all hold.
func (s *File) matches(selector, cluster string) bool {
	if !strings.Contains(selector, "=") {
		return selector == cluster
	}
	for condition := range strings.SplitSeq(selector, ",") {
		key, value, _ := strings.Cut(condition, "=")
		key, isNegated := strings.CutSuffix(key, "!")
		if has := string(s.Clusters[cluster].Labels[strings.TrimSpace(key)]); (has == strings.TrimSpace(value)) == isNegated {
			return false
		}
	}
	return true
}

// validateSelection refuses selectors that are probably mistyped.
func (s *File) validateSelection() (out []*diag.Fault) {
	names := s.ClusterNames()
	_, entries := yamlfile.Entry(s.root, "stacks")
	for i, e := range s.Stacks {
		key, _ := yamlfile.Entry(yamlfile.Deref(yamlfile.Deref(entries).Content[i]), "only")
		fail := func(format string, args ...any) {
			out = append(out, diag.Faultf(s.Line("stacks", i), "settings-value", "only: "+format, args...))
		}
		if (key != nil || e.Only != nil) && len(e.Only) == 0 {
			fail("the list is empty; name a cluster, or remove the key to run the stack in all")
		}
		for _, selector := range e.Only {
			for condition := range strings.SplitSeq(selector, ",") {
				positive := strings.Replace(condition, "!=", "=", 1)
				switch {
				case condition != selector && !strings.Contains(condition, "="):
					fail("%q mixes names and labels; list each name separately", selector)
				case strings.HasPrefix(strings.TrimSpace(positive), "="),
					!slices.ContainsFunc(names, func(name string) bool { return s.matches(positive, name) }):
					fail("no entry under clusters: has the name or label %q; correct it, or add the cluster", positive)
				}
			}
		}
	}
	return out
}
