package settings

import (
	"maps"
	"net/netip"
	"slices"
)

// AllClients is the item under allowFrom that admits everyone.
const AllClients = "all"

// ParseClients reads an address or a CIDR.
func ParseClients(text string) (netip.Prefix, bool) {
	if addr, err := netip.ParseAddr(text); err == nil {
		return netip.PrefixFrom(addr, addr.BitLen()), true
	}
	prefix, err := netip.ParsePrefix(text)
	return prefix.Masked(), err == nil
}

// AllowFrom returns the clients of an ingress class, a gateway or a load balancer, and whether gitops.yaml names it.
func (s Scope) AllowFrom(name string) ([]string, bool) {
	if list, ok := s.Entry.AllowFrom[name]; ok {
		return list, true
	}
	list, ok := s.File.AllowFrom[name]
	return list, ok
}

func validateAllowFrom(lists map[string][]string, fail func(format string, args ...any)) {
	for _, name := range slices.Sorted(maps.Keys(lists)) {
		for _, text := range lists[name] {
			if _, ok := ParseClients(text); !ok && text != AllClients {
				fail("allowFrom.%s has %q; use an address, a CIDR such as 192.168.0.0/16, or %s", name, text, AllClients)
			}
		}
	}
}
