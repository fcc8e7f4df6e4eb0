package volumeops

import (
	"slices"
	"sync"

	"github.com/gitopsd/gitopsd/cluster/data/checkpointindex"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// copyIndex is the node's index, with the gaps that its disk has refused to record: skipped checkpoints, and used ones
// whose data is deleted. Without those, an outcome would lack its note, a later task would take the checkpoint from
// migrated data, and a deleted copy would be offered.
type copyIndex struct {
	checkpointindex.Store
	unsaved sync.Map // checkpointindex.Entry by gapKey
}

type gapKey struct{ id, kind, name string }

func gapKeyOf(id string, vol state.Volume) gapKey { return gapKey{id, string(vol.Kind), vol.Name} }

// Put keeps an entry without data in memory until it is saved.
func (x *copyIndex) Put(e checkpointindex.Entry) error {
	key := gapKeyOf(e.ID, e.Volume)
	err := x.Store.Put(e)
	switch {
	case err == nil:
		x.unsaved.Delete(key)
	case !e.IsPartial && !e.IsUsable():
		x.unsaved.Store(key, e)
	}
	return err
}

// saveGaps tries again to save the entries of a stack, whose lock the caller holds.
func (x *copyIndex) saveGaps(stack string) {
	for _, stored := range x.unsaved.Range {
		if e := stored.(checkpointindex.Entry); e.Stack == stack {
			_ = x.Put(e) // the next sweep tries again
		}
	}
}

// List returns the entries of [checkpointindex.Store.List], and then the unsaved ones.
func (x *copyIndex) List() []checkpointindex.Entry {
	var gaps []checkpointindex.Entry
	for _, e := range x.unsaved.Range { // first, because one may be saved meanwhile
		gaps = append(gaps, e.(checkpointindex.Entry))
	}
	saved := slices.DeleteFunc(x.Store.List(), func(e checkpointindex.Entry) bool {
		return slices.ContainsFunc(gaps, func(gap checkpointindex.Entry) bool {
			return checkpointindex.Name(&gap.Copy) == checkpointindex.Name(&e.Copy)
		})
	})
	return append(saved, gaps...)
}

// Load prefers an unsaved entry.
func (x *copyIndex) Load(id string, vol state.Volume) (checkpointindex.Entry, error) {
	if e, isUnsaved := x.unsaved.Load(gapKeyOf(id, vol)); isUnsaved {
		return e.(checkpointindex.Entry), nil
	}
	return x.Store.Load(id, vol)
}

// Get prefers an unsaved entry.
func (x *copyIndex) Get(id string, vol state.Volume) (checkpointindex.Entry, bool) {
	e, _ := x.Load(id, vol)
	return e, e.ID != ""
}

// Remove also forgets an unsaved entry.
func (x *copyIndex) Remove(c *state.Copy) error {
	x.unsaved.Delete(gapKeyOf(c.ID, c.Volume))
	return x.Store.Remove(c)
}
