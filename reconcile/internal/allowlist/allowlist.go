// Package allowlist matches connections against the rules of a network policy.
package allowlist

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Peer is the other end of a connection, as the owner of a list sees it.
type Peer struct {
	Service string // service key; empty for an address outside the cluster
	Addr    netip.Addr
}

// FindRule returns the index of the first rule that matches a connection, or -1. stack is that of the list's owner.
func FindRule(list *manifest.AllowList, stack string, peer Peer, protocol string, port uint16) int {
	hasPort := func(p manifest.PortRange) bool { return p.Contains(protocol, port) }
	return slices.IndexFunc(list.Rules, func(r manifest.AllowRule) bool {
		switch {
		case len(r.Ports) > 0 && !slices.ContainsFunc(r.Ports, hasPort):
			return false
		case r.Service != "":
			return slices.Contains(Selectors(peer.Service), r.Selector(stack))
		case r.CIDR != "":
			prefix, err := netip.ParsePrefix(r.CIDR)
			return err == nil && prefix.Contains(peer.Addr)
		}
		return true
	})
}

// Selectors returns the values of [manifest.AllowRule.Selector] that match a service key.
func Selectors(service string) []string {
	stack, _, _ := strings.Cut(service, "/")
	return []string{service, stack + "/*"}
}
