package address

import (
	"maps"
	"net/netip"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// poolOf returns the limits of a network's allocations, or nil.
func poolOf(n *state.Network) *manifest.AddressPool {
	if n.Macvlan != nil {
		return &manifest.AddressPool{Range: n.Macvlan.Range, Reserved: n.Macvlan.Reserved}
	}
	return n.Pool
}

// ReserveLAN returns fixed with the network's aux_addresses, and the addresses of the nodes on a macvlan network.
func ReserveLAN(v *state.View, n *state.Network, fixed map[string]int) map[string]int {
	pool := poolOf(n)
	if pool == nil {
		return fixed
	}
	out := map[string]int{}
	maps.Copy(out, fixed)
	for _, addr := range pool.Reserved {
		out[addr]++
	}
	if n.Macvlan != nil {
		for _, node := range v.Nodes.All() {
			out[node.Value.Addr]++
		}
	}
	return out
}

// limitToIPRange narrows a half-open range of addresses to the ip_range of a network.
func limitToIPRange(n *state.Network, first, end uint64) (uint64, uint64) {
	if pool := poolOf(n); pool != nil {
		if part, err := netip.ParsePrefix(pool.Range); err == nil && part.Addr().Is4() {
			from, to := span(part)
			return max(first, from), min(end, to)
		}
	}
	return first, end
}
