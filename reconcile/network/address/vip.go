package address

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file allocates virtual IPs. They come from a cluster-wide range outside the nodes' blocks,
// so they outlive every task, subnet and node.

// The allowed sizes of the virtual IP range, in prefix bits.
const (
	largestVIPRange  = 8
	smallestVIPRange = 20
)

var (
	// privateVIPRange is the default. Unless the first node has stored it, that needs all blocks in formerPool: with
	// another one, the site probably uses 10.0.0.0/8 itself.
	privateVIPRange = netip.MustParsePrefix("10.209.0.0/16")
	formerPool      = netip.MustParsePrefix("10.210.0.0/15")
	// reservedVIPRanges are never routed on the Internet (RFC 2544).
	reservedVIPRanges = []netip.Prefix{netip.MustParsePrefix("198.19.0.0/16"), netip.MustParsePrefix("198.18.0.0/16")}
)

// VIPAllocator hands out the virtual IPs of one plan. The zero value is ready to use.
type VIPAllocator struct {
	pool netip.Prefix
	used map[string]bool // nil until the first allocation
}

// Assign sets Balanced, VIPs and NamedVIPs of the service that is being decided.
func (a *VIPAllocator) Assign(v *state.View, stack *state.Stack, svc *state.Service, target *manifest.Service) {
	key := state.ServiceKey(stack.Name, target.Name)
	stored := &state.Service{Balanced: true}
	n := naming{VIPAllocator: a, v: v, stack: stack, target: target}
	if e := v.Services.Ref(key); e != nil {
		stored = &e.Value
		n.before = target
	}
	if stored.Target != svc.Target && n.before != nil {
		n.before = v.FindSpec(stored.Target)
	}
	svc.Balanced = stored.Balanced
	svc.VIPs = nil
	svc.NamedVIPs = nil
	if !svc.Balanced {
		return
	}
	next := map[string]string{}
	named := slices.Clone(stored.NamedVIPs)
	if svc.Step != state.StepDone { // old tasks still serve them, and a rollback needs them again
		maps.Copy(next, stored.VIPs)
	} else if svc.Former == "" {
		named = slices.DeleteFunc(named, func(ip state.ClusterIP) bool {
			return !slices.Contains(change.Names(target, ip.Network), ip.Name)
		})
	}
	for _, at := range target.Networks {
		if !WantsVIP(target, at) {
			continue
		}
		n.network = at.Network
		var inherited []string
		if len(target.Frontends) == 0 { // clients know the address of a Kubernetes Service instead
			inherited = n.inherited(target.Name)
		}
		vip := stored.VIPs[at.Network]
		if vip == "" && len(inherited) > 0 {
			vip = inherited[0]
		}
		if vip == "" || isClusterIP(v, key, vip) {
			vip = a.allocate(v, key+" "+at.Network)
		}
		if vip != "" {
			next[at.Network] = vip
			named = n.addNames(named, vip, inherited)
		}
	}
	svc.VIPs = stored.VIPs
	if !maps.Equal(next, svc.VIPs) {
		svc.VIPs = maps.Clone(next)
	}
	svc.NamedVIPs = slices.DeleteFunc(named, func(ip state.ClusterIP) bool { return next[ip.Network] == "" })
}

// WantsVIP reports whether a service gets a virtual IP on a network. A fixed address is stable already.
func WantsVIP(spec *manifest.Service, at manifest.Attachment) bool {
	isBalanced := spec.Endpoint != manifest.EndpointDNSRR && !spec.Job()
	return isBalanced && spec.NetworkMode == "" && at.IPv4 == ""
}

// load finds the addresses in use, once.
func (a *VIPAllocator) load(v *state.View) {
	if a.used != nil {
		return
	}
	a.pool = vipRange(v)
	a.used = map[string]bool{}
	for _, e := range v.Services.All() {
		for _, network := range state.Keys(e.Value.VIPs) {
			a.used[e.Value.VIPs[network]] = true
		}
		for _, ip := range e.Value.NamedVIPs {
			a.used[ip.Addr] = true
		}
	}
	for _, e := range v.Stacks.All() {
		for _, ip := range e.Value.ClusterIPs {
			a.used[ip.Addr] = true
		}
	}
}

// reserve takes an address, and reports whether it was free and in the range.
func (a *VIPAllocator) reserve(v *state.View, addr string) bool {
	a.load(v)
	isFree := !a.used[addr] && Contains(a.pool, addr)
	a.used[addr] = true
	return isFree
}

// allocate returns a free virtual IP, or "" if there is none. The search starts at a hash of the
// owner: a service that comes back gets its old address, and another one is unlikely to.
func (a *VIPAllocator) allocate(v *state.View, owner string) string {
	a.load(v)
	if !a.pool.IsValid() {
		return ""
	}
	first, end := span(a.pool)
	sum := sha256.Sum256([]byte(owner))
	start := uint64(binary.BigEndian.Uint32(sum[:]))
	for i := range end - first {
		n := first + (start+i)%(end-first)
		looksLikeHost := byte(n) != 0 && byte(n) != 255
		if vip := addrFromNumber(n).String(); looksLikeHost && !a.used[vip] {
			a.used[vip] = true
			return vip
		}
	}
	return ""
}

// FirstVIPRange returns the [state.Cluster.VIPRange] of a new cluster whose first node has routes to these networks.
func FirstVIPRange(hostNetworks []netip.Prefix) string {
	if slices.ContainsFunc(hostNetworks, privateVIPRange.Overlaps) {
		return ""
	}
	return privateVIPRange.String()
}

// vipRange returns the range for new virtual IPs. It is invalid if every default is in use.
func vipRange(v *state.View) netip.Prefix {
	cluster, _ := v.Clusters.Get("cluster")
	stored, err := netip.ParsePrefix(cluster.Value.VIPRange)
	if err == nil && stored != privateVIPRange { // the default yields to a later node or subnet
		return stored
	}
	candidates := append([]netip.Prefix{privateVIPRange}, reservedVIPRanges...)
	for _, n := range v.Nodes.All() {
		if !stored.IsValid() && !overlapsCIDR(formerPool, n.Value.Block) {
			candidates = reservedVIPRanges
		}
	}
	for _, p := range candidates {
		if findRangeConflict(v, p) == "" {
			return p
		}
	}
	return netip.Prefix{}
}

// findRangeConflict names a use of addresses in p, or returns "".
func findRangeConflict(v *state.View, p netip.Prefix) string {
	cluster, _ := v.Clusters.Get("cluster")
	for _, pool := range cluster.Value.Pool {
		if overlapsCIDR(p, pool) {
			return "the address pool " + pool
		}
	}
	for _, n := range v.Nodes.All() {
		if Contains(p, n.Value.Addr) || overlapsCIDR(p, n.Value.Block) {
			return "the addresses of node " + n.Value.Name
		}
	}
	for name, n := range v.Networks.All() {
		isInRange := func(node string) bool { return overlapsCIDR(p, n.Value.Separate[node].Subnet) }
		if overlapsCIDR(p, n.Value.Subnet) || slices.ContainsFunc(state.Keys(n.Value.Separate), isInRange) {
			return "the subnet of network " + name
		}
	}
	return ""
}

// ValidateVIPRange returns an error if a CIDR cannot be the range of the virtual IPs.
func ValidateVIPRange(v *state.View, cidr string) error {
	p, err := netip.ParsePrefix(cidr)
	isUnicast := p.Addr().Is4() && p.Addr().IsGlobalUnicast()
	if err != nil || !isUnicast || p.Masked() != p {
		return fmt.Errorf("not a unicast IPv4 network; use a range such as %s", privateVIPRange)
	}
	if p.Bits() < largestVIPRange || p.Bits() > smallestVIPRange {
		return fmt.Errorf("the size must be between /%d and /%d", largestVIPRange, smallestVIPRange)
	}
	if conflict := findRangeConflict(v, p); conflict != "" {
		return fmt.Errorf("overlaps %s; choose an unused range", conflict)
	}
	return nil
}
