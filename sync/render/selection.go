package render

import (
	"cmp"
	"slices"
)

// PossibleClusters returns the values of [Options.Cluster] for which gitops.yaml has settings. It includes "" if a
// cluster without a name can run the repository.
func (l *Loader) PossibleClusters() []string { return l.settings.PossibleClusters() }

func (l *Loader) hostCluster() string { return *cmp.Or(l.opts.HostCluster, &l.opts.Cluster) }

// dropUnselected removes the stacks of other clusters from kept. They are rendered all the same, because a directory
// that one of them includes must not become a stack of its own.
func (l *Loader) dropUnselected(kept []*Rendering, plans []Plan, rendered []*Rendering) []*Rendering {
	if l.opts.AllStacks || l.hasBadSettings || !l.settings.SelectsStacks() {
		return kept
	}
	isElsewhere := map[*Rendering]bool{}
	for i, r := range rendered {
		isUnmatched := plans[i].Problem != nil && plans[i].Problem.Rule == "stack-unknown" // it may run under a new name
		isElsewhere[r] = !isUnmatched && !l.settings.Selects(&plans[i].Entry, l.hostCluster())
	}
	return slices.DeleteFunc(slices.Clone(kept), func(r *Rendering) bool { return isElsewhere[r] })
}
