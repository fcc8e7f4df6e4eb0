package data

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/tally"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Cluster answers what a Locator needs to know besides the view. A decision answers from its index.
type Cluster interface {
	// Volumes returns the index of the view's volumes.
	Volumes() *Index
	// Spec returns a service by its hash.
	Spec(hash string) (*manifest.Service, bool)
	// Applied returns the applied release of a stack, or nil.
	Applied(state.Stack) *state.Release
	// MeetsConstraints reports whether a node is in the cluster and matches a service's constraints.
	MeetsConstraints(spec *manifest.Service, node string) bool
	// Hostname returns the value of node.hostname for a node.
	Hostname(node string) string
}

// Locator finds data during one decision. The copies that the decision has planned count as existing.
type Locator struct {
	v       *state.View
	cluster Cluster

	planned      map[string]*state.Volume // by copy key
	plannedNodes map[string]tally.Set     // see Index.nodes
	plannedPaths map[string]tally.Set     // see Index.paths
	uses         map[string][]use         // by linkKey, built on first use
}

// NewLocator returns a Locator for one decision about a view.
func NewLocator(v *state.View, cluster Cluster) *Locator { return &Locator{v: v, cluster: cluster} }

// Plan notes that the decision records a copy.
func (l *Locator) Plan(vol *state.Volume) {
	if l.planned == nil {
		l.planned = map[string]*state.Volume{}
		l.plannedNodes, l.plannedPaths = map[string]tally.Set{}, map[string]tally.Set{}
	}
	key := Key(vol.Kind, vol.Name)
	l.planned[CopyKey(*vol)] = vol
	tally.AddIn(l.plannedNodes, key, vol.Node, 1)
	if IsPathKind(vol.Kind) {
		tally.AddIn(l.plannedPaths, vol.Stack, key, 1)
	}
}

// Planned returns the copy with a key if the decision records it, or nil.
func (l *Locator) Planned(copyKey string) *state.Volume { return l.planned[copyKey] }

// copiesOf returns the sorted nodes that have the data, including those that this plan adds.
func (l *Locator) copiesOf(key string) (nodes []string) {
	for _, c := range slices.Concat(l.cluster.Volumes().nodes[key], l.plannedNodes[key]) {
		nodes = append(nodes, c.Name)
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// plannedCopy is [CopyOn], including the records that this plan adds.
func (l *Locator) plannedCopy(node, key string) *state.Volume {
	return cmp.Or(CopyOn(l.v, node, key), l.planned[node+"/"+key])
}

// ExistingKeys returns the home keys of the data that a mount would find. A new directory is found in the ones that
// contain it or lie inside it.
func (l *Locator) ExistingKeys(stack string, m manifest.Mount) (keys []string) {
	name := VolumeName(stack, "", 0, m)
	if key := Key(m.Kind, name); len(l.copiesOf(key)) > 0 {
		return []string{key}
	}
	if !IsPathKind(m.Kind) {
		return nil
	}
	for _, c := range slices.Concat(l.cluster.Volumes().paths[stack], l.plannedPaths[stack]) {
		if _, other, _ := strings.Cut(c.Name, "/"); isWithin(name, other) || isWithin(other, name) {
			keys = append(keys, c.Name)
		}
	}
	return keys
}

// Service is a Locator for the slots of one service.
type Service struct {
	*Locator
	stack        string
	key          string          // "stack/service"
	declarations *manifest.Stack // volumes and other declarations of the service's release
}

// Service returns the Locator for the service with a key in a stack.
func (l *Locator) Service(stack, key string, declarations *manifest.Stack) Service {
	return Service{Locator: l, stack: stack, key: key, declarations: declarations}
}
