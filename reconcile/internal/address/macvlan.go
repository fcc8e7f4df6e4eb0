package address

import (
	"maps"
	"net/netip"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// ReserveLAN returns fixed with the addresses that other machines have on a macvlan network.
func ReserveLAN(v *state.View, n *state.Network, fixed map[string]int) map[string]int {
	if n.Macvlan == nil {
		return fixed
	}
	out := map[string]int{}
	maps.Copy(out, fixed)
	for _, addr := range n.Macvlan.Reserved {
		out[addr]++
	}
	for _, node := range v.Nodes.All() {
		out[node.Value.Addr]++
	}
	return out
}

// limitToIPRange narrows a half-open range of addresses to the ip_range of a macvlan network.
func limitToIPRange(n *state.Network, first, end uint64) (uint64, uint64) {
	if n.Macvlan != nil {
		if part, err := netip.ParsePrefix(n.Macvlan.Range); err == nil && part.Addr().Is4() {
			from, to := span(part)
			return max(first, from), min(end, to)
		}
	}
	return first, end
}
