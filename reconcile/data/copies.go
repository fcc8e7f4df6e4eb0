package data

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// CopyRole says how a copy of a volume relates to the others.
type CopyRole string

// The roles of a copy. The only copy of a volume, and the copies of a global service, have none.
const (
	CopySplit    CopyRole = "split"    // no copy has been chosen
	CopyChosen   CopyRole = "chosen"   // the real one
	CopyRejected CopyRole = "rejected" // another one was chosen
)

// RoleOf returns the role of a volume's copy.
func RoleOf(v *state.View, vol state.Volume) CopyRole {
	key := HomeKey(vol)
	home, ok := state.VolumeHomes.Get(v, key)
	if !ok {
		return ""
	}
	nodes := RecordedCopies(v, key)
	switch accepted := AcceptedCopies(v, key, nodes); {
	case slices.Contains(home.Value.Rejected, vol.Node):
		return CopyRejected
	case len(nodes) == 1, isPrivate(v, vol) && !slices.Contains(nodes, vol.Node):
		return ""
	case len(accepted) == 1:
		return CopyChosen
	}
	return CopySplit
}

// CopyOn returns a node's record of the data with a home key, or nil.
func CopyOn(v *state.View, node, key string) *state.Volume {
	if e := v.Volumes.Ref(node + "/" + key); e != nil {
		return &e.Value
	}
	if strings.HasSuffix(key, "/") {
		for _, e := range v.Volumes.Below(node + "/" + key) {
			return &e.Value
		}
	}
	return nil
}

// RecordedCopies returns the sorted nodes that have the data, without the machines that have a volume of their own
// under its name. Without an index, this reads the whole volume table.
func RecordedCopies(v *state.View, key string) (nodes []string) {
	for id, e := range v.Volumes.All() {
		if strings.HasPrefix(id[len(e.Value.Node)+1:], key) && HomeKey(e.Value) == key {
			nodes = append(nodes, e.Value.Node)
		}
	}
	slices.Sort(nodes)
	return rivals(v, slices.Compact(nodes), func(node string) *state.Volume { return CopyOn(v, node, key) })
}

// AcceptedCopies returns the nodes whose copy no operator has rejected.
func AcceptedCopies(v *state.View, key string, nodes []string) []string {
	home, _ := state.VolumeHomes.Get(v, key)
	return slices.DeleteFunc(slices.Clone(nodes), func(id string) bool {
		return slices.Contains(home.Value.Rejected, id)
	})
}

// IsRejectedCopy reports whether an operator chose another copy of the volume.
func IsRejectedCopy(v *state.View, vol state.Volume) bool {
	return len(AcceptedCopies(v, HomeKey(vol), []string{vol.Node})) == 0
}

// ExplainSplit asks an operator to say which of the nodes has the real data.
func ExplainSplit(v *state.View, key string, nodes []string) state.Reason {
	var names []string
	_, name, _ := strings.Cut(key, "/")
	for _, id := range nodes {
		names = append(names, v.NodeName(id))
		if vol := CopyOn(v, id, key); vol != nil {
			name = vol.Name
		}
	}
	slices.Sort(names)
	if IsHostPath(key) {
		return plan.Reasonf(catalog.VolumeSplit, "host path %s is in use on %s, and it is unknown where this service ran",
			name, state.ListSome(names)).Advise("add a placement constraint for the node that has its data")
	}
	if len(RecordedCopies(v, key)) == 0 {
		return plan.Reasonf(catalog.VolumeSplit, "%s each have their own volume %s", state.ListSome(names), name).
			Advise("list this stack under one of them in `nodes:`, or give its volume another name")
	}
	problem := "has separate copies on " + state.ListSome(names)
	if len(AcceptedCopies(v, key, nodes)) == 0 {
		problem = "has lost its chosen copy, and only outdated ones remain on " + state.ListSome(names)
	}
	return plan.Reasonf(catalog.VolumeSplit, "volume %s %s", name, problem).
		Advise("look at them (`gitopsctl volume ls -o wide`), then run `gitopsctl volume choose %s NODE`", manifest.ShellWord(name))
}

// PinName is the name of the record that says which copy of the data a slot uses.
func PinName(service string, slot int, key string) string {
	return state.SlotKey(service, slot) + "/" + key
}

// UpdateHomeRecord returns the change, if any, that makes the record of a volume match its copies, and whether it has
// several. A task that an earlier release started on a rejected copy voids the choice.
func (s Service) UpdateHomeRecord(key string, slot int, spec *manifest.Service) (change state.Change, isDuplicated bool) {
	e, known := state.VolumeHomes.Get(s.v, key)
	isDuplicated = len(s.copiesFor(s.Stack, spec, key)) > 1
	if !known && !isDuplicated {
		return change, false
	}
	nodes := rivals(s.v, s.copiesOf(key), func(node string) *state.Volume { return s.plannedCopy(node, key) })
	rejected := slices.DeleteFunc(slices.Clone(e.Value.Rejected), func(id string) bool {
		return !slices.Contains(nodes, id)
	})
	vol, task := s.MountedCopy(key, slot), CurrentTask(s.v, state.SlotKey(s.Key, slot))
	if vol != nil && task.Desired != state.DesiredStop && !spec.Job() && slices.Contains(rejected, vol.Node) {
		rejected = nil
	}
	switch isNeeded := len(nodes) > 1 || len(rejected) > 0; {
	case isNeeded && (!known || !slices.Equal(rejected, e.Value.Rejected)):
		change = state.VolumeHomes.Put(key, e.Version, state.VolumeHome{Rejected: rejected})
	case !isNeeded && known:
		change = state.VolumeHomes.Delete(key, e.Version)
	}
	return change, isDuplicated
}
