package volumes

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// RejectedNodes returns the sorted nodes that have a rejected copy of any of the volumes.
func RejectedNodes(v *state.View, volumes []state.Volume) (nodes []string) {
	for _, vol := range volumes {
		home, _ := state.VolumeHomes.Get(v, data.HomeKey(vol))
		nodes = append(nodes, home.Value.Rejected...)
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// Split is a volume whose real copy is unknown.
type Split struct {
	Stack  string
	Reason state.Reason
}

// Splits lists the volumes that wait for an operator to choose a copy.
func Splits(v *state.View) (out []Split) {
	for key := range state.VolumeHomes.All(v) {
		if nodes := data.RecordedCopies(v, key); len(nodes) > 0 && len(data.AcceptedCopies(v, key, nodes)) != 1 {
			out = append(out, Split{data.CopyOn(v, nodes[0], key).Stack, data.ExplainSplit(v, key, nodes)})
		}
	}
	return out
}

// AdmitCopies returns the changes that a move needs if an operator once rejected copies, now deleted, at its
// destination.
func AdmitCopies(v *state.View, moved []state.Volume, to string) (item state.Item) {
	seen := map[string]bool{}
	for _, vol := range moved {
		key := data.HomeKey(vol)
		e, _ := state.VolumeHomes.Get(v, key)
		if at := slices.Index(e.Value.Rejected, to); at >= 0 && !seen[key] {
			seen[key], e.Value.Rejected = true, slices.Delete(e.Value.Rejected, at, at+1)
			item = append(item, state.VolumeHomes.Put(key, e.Version, e.Value))
		}
	}
	return item
}
