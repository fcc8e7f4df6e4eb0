// Package address computes addresses: where a subnet fits in a node's block, which task address is next, which
// addresses a macvlan network may use, and the virtual IP of a service. Package reconcile decides when to allocate
// them and records the result.
package address

import (
	"cmp"
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/tally"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Subnet is the subnet that a network has on a node.
type Subnet struct {
	netip.Prefix
	Network string
}

// ByAddress orders subnets by address, then by size and network.
func ByAddress(a, b Subnet) int {
	return cmp.Or(a.Addr().Compare(b.Addr()), cmp.Compare(a.Bits(), b.Bits()), cmp.Compare(a.Network, b.Network))
}

// FirstFit returns the lowest prefix of that length in the block that overlaps none of the others,
// which must be sorted. The result is invalid if nothing fits.
func FirstFit(block netip.Prefix, others []Subnet, bits int) netip.Prefix {
	if !block.IsValid() || !block.Addr().Is4() || bits < block.Bits() {
		return netip.Prefix{}
	}
	first, end := span(block)
	size := uint64(1) << (32 - bits)
	at := first
	for _, o := range others {
		from, to := span(o.Prefix)
		if from >= at+size {
			break
		}
		if to > at {
			at = (to + size - 1) / size * size
		}
	}
	if at+size > end {
		return netip.Prefix{}
	}
	return netip.PrefixFrom(addrFromNumber(at), bits)
}

// span returns the addresses of an IPv4 prefix as a half-open range.
func span(p netip.Prefix) (from, to uint64) {
	a := p.Masked().Addr().As4()
	from = uint64(binary.BigEndian.Uint32(a[:]))
	return from, from + 1<<(32-p.Bits())
}

// Contains reports whether an address is in a prefix.
func Contains(p netip.Prefix, addr string) bool {
	a, err := netip.ParseAddr(addr)
	return err == nil && p.Contains(a)
}

// NextFree returns the first unused host address after the cursor, wrapping around, or "".
// Clients may have cached the address of a replaced task, so those come last, oldest first.
func NextFree(
	p netip.Prefix, n *state.Network, cursor string, used map[string]tally.Set, fixed map[string]int,
) string {
	first, end := span(p)
	first, end = first+1, end-1 // the network and broadcast addresses
	if n.Gateway == "" {
		first++
	}
	if first, end = limitToIPRange(n, first, end); first >= end {
		return ""
	}
	start := first
	if last, err := netip.ParseAddr(cursor); err == nil && p.Contains(last) {
		_, next := span(netip.PrefixFrom(last, last.BitLen()))
		start = max(first, next)
	}
	oldest := len(n.Released)
	var text []byte // avoids a string for each address that is in use
	for i := range end - first {
		text = addrFromNumber(first + (start-first+i)%(end-first)).AppendTo(text[:0])
		if string(text) == n.Gateway || len(used[string(text)]) > 0 || fixed[string(text)] > 0 {
			continue
		}
		at := slices.Index(n.Released, string(text))
		if at < 0 {
			return string(text)
		}
		oldest = min(oldest, at)
	}
	if oldest < len(n.Released) {
		return n.Released[oldest]
	}
	return ""
}

// IsFull reports whether the ipam subnet of a network has no free address.
func IsFull(v *state.View, n *state.Network, used map[string]tally.Set, fixed map[string]int) bool {
	subnet, err := netip.ParsePrefix(n.Subnet)
	return err == nil && NextFree(subnet, n, "", used, ReserveLAN(v, n, fixed)) == ""
}

func addrFromNumber(n uint64) netip.Addr {
	var a [4]byte
	binary.BigEndian.PutUint32(a[:], uint32(n))
	return netip.AddrFrom4(a)
}

func overlapsCIDR(p netip.Prefix, cidr string) bool {
	other, err := netip.ParsePrefix(cidr)
	return err == nil && p.Overlaps(other)
}
