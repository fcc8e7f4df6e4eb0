package data

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/tally"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Index tracks which nodes hold which data.
type Index struct {
	nodes    map[string]tally.Set // by data key, and by the common prefix of a slot's anonymous volumes
	paths    map[string]tally.Set // data keys of the directories below a data root, by stack
	removing tally.Set            // keys of the volumes being deleted
	// duplicated counts the keys in nodes that several nodes have, except host paths.
	duplicated int
}

// NewIndex indexes the volumes of a view.
func NewIndex(v *state.View) *Index {
	x := &Index{nodes: map[string]tally.Set{}, paths: map[string]tally.Set{}}
	for key, e := range v.Volumes.All() {
		x.Count(key, e.Value, 1)
	}
	return x
}

// Count adds a volume to the index, or removes it if by is -1.
func (x *Index) Count(key string, v state.Volume, by int) {
	if v.Node == "" || v.Kind == manifest.VolumeSuperseded { // no data
		return
	}
	_, name, _ := strings.Cut(key, "/")
	for _, data := range slices.Compact([]string{name, HomeKey(v)}) {
		was := len(x.nodes[data])
		if tally.AddIn(x.nodes, data, v.Node, by); v.Kind != manifest.MountBind {
			x.duplicated += min(max(len(x.nodes[data])-1, 0), 1) - min(max(was-1, 0), 1)
		}
	}
	if IsPathKind(v.Kind) {
		stack, _, _ := strings.Cut(v.Name, "/")
		tally.AddIn(x.paths, stack, name, by)
	}
	if v.Removing != nil {
		if x.removing = x.removing.Add(key, by); len(x.removing) == 0 {
			x.removing = nil // as in a new index
		}
	}
}

// Copies returns the number of nodes that have the data with a home key.
func (x *Index) Copies(key string) int { return len(x.nodes[key]) }

// HasDuplicates reports whether any data other than a host path exists on several nodes.
func (x *Index) HasDuplicates() bool { return x.duplicated > 0 }

// Removing returns the copy keys of the volumes that are being deleted.
func (x *Index) Removing() tally.Set { return x.removing }
