package network

import (
	"net/netip"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// This file keeps apart the tasks that share a network, but belong to different machines. The rules see packets after
// destination NAT, so they cover virtual IPs, and they also end open connections.

// Separation lists the addresses between which no packet passes. They are all of one family.
type Separation struct {
	Here      []netip.Addr // of local tasks
	Elsewhere []netip.Addr // of tasks on other nodes
}

const (
	separationChain = policyPrefix + "machines"
	hereSet         = policyPrefix + "here"
	elsewhereSet    = policyPrefix + "elsewhere"
)

func (s Separation) isEmpty() bool { return len(s.Here) == 0 || len(s.Elsewhere) == 0 }

// addTo adds the sets and the base chain to a table whose addresses have the given type and fields.
func (s Separation) addTo(spec *tableSpec, address nftables.SetDatatype, src, dst field) {
	addSet := func(name string, addrs []netip.Addr) {
		set := setSpec{name: name, set: nftables.Set{KeyType: address}}
		for _, addr := range addrs {
			set.elements = append(set.elements, nftables.SetElement{Key: addr.AsSlice()})
		}
		spec.sets = append(spec.sets, set)
	}
	addSet(hereSet, s.Here)
	addSet(elsewhereSet, s.Elsewhere)
	between := func(from, to string) []expr.Any { return join(payload(src), inSet(from), payload(dst), inSet(to)) }
	outbound := between(hereSet, elsewhereSet)
	spec.chains = append(spec.chains, chainSpec{
		name: separationChain,
		base: &nftables.Chain{
			Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookForward, Priority: nftables.ChainPriorityRef(-6),
		},
		rules: []ruleSpec{
			{text: "tcp to another machine's task: refuse", exprs: join(outbound, protocol(unix.IPPROTO_TCP), refuse(TCP))},
			{text: "to another machine's task: drop", exprs: join(outbound, drop())},
			{text: "from another machine's task: drop", exprs: join(between(elsewhereSet, hereSet), drop())},
		},
	})
}
