package address

import (
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file makes an address follow its name, because a proxy such as nginx looks a name up only once.
//
// A service's main address on a network belongs to its own name. Each entry under `aliases` has another, unless it was
// deployed before log format 9. A service that takes over a name gets all addresses that the name has had.

// FormerAddresses are named NETWORK/SOURCE/NAME, followed by @NODE for a listed service. Each has the addresses that a
// name had when it left a shared network.
const FormerAddresses = state.Records[[]string]("former-addresses")

func init() { state.Declare(FormerAddresses) }

// maxAddresses limits the addresses of one name.
const maxAddresses = 8

// naming assigns the addresses of one service's names on one network.
type naming struct {
	*VIPAllocator
	v       *state.View
	stack   *state.Stack
	target  *manifest.Service
	before  *manifest.Service // the stored target, or nil
	network string
}

func (n naming) isNew(name string) bool {
	return n.before == nil || !slices.Contains(change.Names(n.before, n.network), name)
}

// inherited returns the addresses that the clients of a name may know.
func (n naming) inherited(name string) (addrs []string) {
	isTaking := n.stack.Ties != nil && len(n.stack.Ties.Takes) > 0
	if !isTaking && !n.isNew(name) {
		return nil
	}
	for _, d := range change.NameDonors(n.v, n.stack, n.target, n.network, name) {
		sharing := slices.DeleteFunc(change.Aliases(d.Spec, n.network), func(alias string) bool {
			return len(namedAddresses(d.Service.NamedVIPs, n.network, alias)) > 0
		})
		if main := d.Service.VIPs[n.network]; main != "" && d.MayBeCalledAs(name, n.target, sharing) {
			addrs = append(addrs, main)
		}
		addrs = append(addrs, namedAddresses(d.Service.NamedVIPs, n.network, name)...)
	}
	if len(addrs) > 0 || !n.isNew(name) || n.v.Records.Len() == 0 {
		return addrs
	}
	former, _ := FormerAddresses.Get(n.v, formerName(n.stack, n.target, n.network, name))
	for _, addr := range former.Value {
		if n.reserve(n.v, addr) {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// addNames returns the named addresses with those that the target's names on the network lack so far. own has what the
// service's own name inherits.
func (n naming) addNames(named []state.ClusterIP, main string, own []string) []state.ClusterIP {
	add := func(name, addr string) {
		has := namedAddresses(named, n.network, name)
		if addr != "" && addr != main && !slices.Contains(has, addr) && len(has) < maxAddresses {
			named = append(named, state.ClusterIP{Name: name, Network: n.network, Addr: addr})
		}
	}
	for _, addr := range own {
		add(n.target.Name, addr)
	}
	for _, alias := range change.Aliases(n.target, n.network) {
		inherited := n.inherited(alias)
		for _, addr := range inherited {
			add(alias, addr)
		}
		hasAddress := len(inherited)+len(namedAddresses(named, n.network, alias)) > 0
		if !hasAddress && n.isNew(alias) && n.isListed(alias) {
			add(alias, n.allocate(n.v, state.ServiceKey(n.stack.Name, alias)+" alias "+n.network))
		}
	}
	return named
}

// isListed reports whether an alias comes from `aliases`. The other kinds name the container itself.
func (n naming) isListed(alias string) bool {
	return slices.ContainsFunc(n.target.Networks, func(at manifest.Attachment) bool {
		return at.Network == n.network && slices.Contains(at.Aliases, alias)
	})
}

func namedAddresses(named []state.ClusterIP, network, name string) (addrs []string) {
	for _, ip := range named {
		if ip.Network == network && ip.Name == name {
			addrs = append(addrs, ip.Addr)
		}
	}
	return addrs
}

func formerName(stack *state.Stack, spec *manifest.Service, network, name string) string {
	if spec.Machine() != "" {
		name += "@" + spec.Machine()
	}
	return network + "/" + stack.Source + "/" + name
}

// Remember returns the changes that record the addresses which a service loses on the networks of other stacks, so that
// a later commit can bring its names back. next is nil if the service is deleted.
func Remember(v *state.View, stack *state.Stack, old, next *state.Service) (item state.Item) {
	isUnchanged := next != nil && maps.Equal(old.VIPs, next.VIPs) && slices.Equal(old.NamedVIPs, next.NamedVIPs)
	if isUnchanged {
		return nil
	}
	if next == nil {
		next = &state.Service{}
	}
	lost := map[string][]string{}
	add := func(ip state.ClusterIP) {
		if !strings.HasPrefix(ip.Network, stack.Name+"_") {
			key := formerName(stack, v.ServiceSpec(old.Target), ip.Network, ip.Name)
			lost[key] = append(lost[key], ip.Addr)
		}
	}
	for _, network := range state.Keys(old.VIPs) {
		if next.VIPs[network] == "" {
			add(state.ClusterIP{Name: v.ServiceSpec(old.Target).Name, Network: network, Addr: old.VIPs[network]})
		}
	}
	for _, ip := range old.NamedVIPs {
		if !slices.Contains(next.NamedVIPs, ip) {
			add(ip)
		}
	}
	for _, key := range state.Keys(lost) {
		item = append(item, FormerAddresses.Set(key, lost[key]))
	}
	return item
}
