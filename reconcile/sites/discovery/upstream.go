package discovery

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file describes the upstreams in a proxy's files that are not services.

// Upstream is an upstream that is not a service of the source.
type Upstream struct {
	Address          string
	host             string
	Port             uint16
	isOwnMachine     bool // the proxy's host network or its gateway
	IsLoopback       bool // of the proxy's own task
	LooksLikeService bool // rather than like another machine
}

// findUnknown describes an upstream of a proxy. It returns the zero value for a service.
func (s source) findUnknown(upstream address, proxy *member) (u Upstream) {
	name := upstream.host
	if name == "" || s.named(name, proxy) != nil {
		return u
	}
	u.Address = name
	u.host = name
	u.Port = upstream.port
	isLocalhost := IsLocalhost(name)
	u.IsLoopback = isLocalhost && proxy.spec.NetworkMode != "host"
	u.isOwnMachine = isLocalhost || slices.Contains(proxy.spec.ExtraHosts, name+"=host-gateway")
	if upstream.port != 0 {
		u.Address += fmt.Sprint(":", upstream.port)
	}
	isExtraHost := func(entry string) bool { return strings.HasPrefix(strings.ToLower(entry), name+"=") }
	isLocal := name == "localhost" || name == "unix" || slices.ContainsFunc(proxy.spec.ExtraHosts, isExtraHost)
	_, domain, hasDomain := strings.Cut(strings.TrimPrefix(name, "tasks."), ".")
	isOfStack := slices.ContainsFunc(s, func(m *member) bool { return lookup.StackName(m.key) == domain })
	u.LooksLikeService = !isLocal && proxy.spec.NetworkMode != "host" && (!hasDomain || isOfStack)
	return u
}

// IsLocalhost reports whether a host is on the loopback interface.
func IsLocalhost(host string) bool { return host == "localhost" || strings.HasPrefix(host, "127.") }

// PortOnNode returns the port of an upstream at the address of a node, or 0.
func (u Upstream) PortOnNode(v *state.View) uint16 {
	if u.Address == "" || u.IsLoopback || !u.isOwnMachine && !IsNodeAddress(v, u.host) {
		return 0
	}
	return cmp.Or(u.Port, 80)
}

// IsNodeAddress reports whether a host is a node's address, the gateway of one of its networks, or its name in any domain.
func IsNodeAddress(v *state.View, host string) bool {
	label, _, _ := strings.Cut(host, ".")
	addr, _ := netip.ParseAddr(host) // no block contains the zero value
	for _, e := range v.Nodes.All() {
		n := &e.Value
		block, _ := netip.ParsePrefix(n.Block)
		isName := strings.EqualFold(label, n.Name) || strings.EqualFold(label, n.Hostname) || strings.EqualFold(host, n.Hostname)
		if isName || host == n.Addr || slices.Contains(n.Addresses, host) || block.Contains(addr) {
			return true
		}
	}
	return false
}
