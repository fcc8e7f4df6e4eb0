package address

import (
	"iter"
	"net/netip"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Networks returns the networks of a view, for [IsRepeated].
func Networks(v *state.View) iter.Seq2[string, state.Network] {
	return func(yield func(string, state.Network) bool) {
		for name, e := range v.Networks.All() {
			if !yield(name, e.Value) {
				return
			}
		}
	}
}

// IsRepeated reports whether some other node cannot route to the addresses that a network has on a node, because it
// uses the same ipam subnet or the same network for itself.
func IsRepeated(all iter.Seq2[string, state.Network], name string, n state.Network, node string) bool {
	subnet, err := netip.ParsePrefix(n.On(node).Subnet)
	if err != nil || n.On(node).Macvlan != nil {
		return false
	}
	for _, separate := range state.Keys(n.Separate) {
		if n.Subnets[separate] != "" {
			return true
		}
	}
	for otherName, other := range all {
		if otherName == name || other.Subnet == "" && len(other.Separate) == 0 {
			continue
		}
		for _, otherNode := range state.Keys(other.Subnets) {
			if otherNode != node && overlapsCIDR(subnet, other.Subnets[otherNode]) {
				return true
			}
		}
	}
	return false
}
