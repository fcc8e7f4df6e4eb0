package machine

import (
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Collect returns the changes that delete the records of services that are gone or no longer use their host.
func Collect(v *state.View) (items []state.Item) {
	cache := nodes.NewCache(v)
	isUnused := func(key string) bool {
		s := Deployed(v, cache, key)
		return s == nil || !s.IsAny()
	}
	for key, e := range state.Residences.All(v) {
		if isUnused(key) {
			items = append(items, state.Item{state.Residences.Delete(key, e.Version)})
		}
	}
	for key, e := range state.EmptyMounts.All(v) {
		if isUnused(key) {
			items = append(items, state.Item{state.EmptyMounts.Delete(key, e.Version)})
		}
	}
	return items
}

// forgetMoved returns the changes that delete the records of host paths that were moved by hand.
func forgetMoved(v *state.View) (items []state.Item) {
	for key, e := range v.Volumes.All() {
		if hasMovedAway(v, e.Value) {
			items = append(items, state.Item{state.Delete[state.Volume](key, e.Version)})
		}
	}
	return items
}

// hasMovedAway reports whether the stack of a host path now works with that path on another node, and nothing uses
// this one.
func hasMovedAway(v *state.View, vol state.Volume) bool {
	if vol.Kind != manifest.MountBind || vol.Orphan || lookup.Stack(v, vol.Stack).Outcome.Kind != state.Deployed {
		return false
	}
	for node := range v.Nodes.All() {
		if other := data.CopyOn(v, node, data.HomeKey(vol)); node != vol.Node && other != nil && other.Stack == vol.Stack {
			return !volumes.IsUsed(v, vol) && !volumes.IsClaimed(v, vol)
		}
	}
	return false
}
