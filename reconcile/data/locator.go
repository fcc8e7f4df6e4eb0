package data

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/tally"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Nodes answers what a [Locator] needs to know about nodes.
type Nodes interface {
	// MeetsConstraints reports whether a node is in the cluster and matches a service's constraints.
	MeetsConstraints(spec *manifest.Service, node string) bool
	// Excludes reports whether a service must not run on a node.
	Excludes(spec *manifest.Service, node string) bool
	// Hostname returns the value of node.hostname for a node.
	Hostname(node string) string
}

// Locator finds data during one decision. The copies that the decision has planned count as existing.
type Locator struct {
	v       *state.View
	nodes   Nodes
	volumes func() *Index

	planned      map[string]*state.Volume // by copy key
	plannedNodes map[string]tally.Set     // see Index.nodes
	plannedPaths map[string]tally.Set     // see Index.paths
	uses         map[string][]use         // by linkKey, built on first use
}

// NewLocator returns a Locator for one decision about a view. volumes returns the index of the view's volumes; if it is
// nil, the Locator builds one on first use.
func NewLocator(v *state.View, nodes Nodes, volumes func() *Index) *Locator {
	if volumes == nil {
		var index *Index
		volumes = func() *Index {
			if index == nil {
				index = NewIndex(v)
			}
			return index
		}
	}
	return &Locator{v: v, nodes: nodes, volumes: volumes}
}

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
	for _, c := range slices.Concat(l.volumes().nodes[key], l.plannedNodes[key]) {
		nodes = append(nodes, c.Name)
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// NodesWith returns the sorted nodes that have a record of the data with a home key, or get one in this plan.
func (l *Locator) NodesWith(key string) []string { return l.copiesOf(key) }

// plannedCopy is [CopyOn], including the records that this plan adds.
func (l *Locator) plannedCopy(node, key string) *state.Volume {
	return cmp.Or(CopyOn(l.v, node, key), l.planned[node+"/"+key])
}

// ExistingKeys returns the home keys of the data that a mount would find. A new directory is found in the ones that
// contain it or lie inside it.
func (l *Locator) ExistingKeys(stack string, spec *manifest.Service, m manifest.Mount) (keys []string) {
	name := VolumeName(stack, "", 0, m)
	if key := Key(m.Kind, name); len(l.copiesFor(stack, spec, key)) > 0 {
		return []string{key}
	}
	if !IsPathKind(m.Kind) {
		return nil
	}
	for _, c := range slices.Concat(l.volumes().paths[stack], l.plannedPaths[stack]) {
		if _, other, _ := strings.Cut(c.Name, "/"); IsWithin(name, other) || IsWithin(other, name) {
			keys = append(keys, c.Name)
		}
	}
	return keys
}

// Service is a Locator for the slots of one service.
type Service struct {
	*Locator
	Stack        string
	Key          string          // "stack/service"
	declarations *manifest.Stack // volumes and other declarations of the service's release
}

// Service returns the Locator for the service with a key in a stack.
func (l *Locator) Service(stack, key string, declarations *manifest.Stack) Service {
	return Service{Locator: l, Stack: stack, Key: key, declarations: declarations}
}
