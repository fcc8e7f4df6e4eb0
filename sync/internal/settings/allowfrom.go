package settings

import (
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/sync/internal/extension"
)

// AllClients is the item under allowFrom that admits everyone.
const AllClients = "all"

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
			if _, ok := extension.ParseClients(text); !ok && text != AllClients {
				fail("allowFrom.%s has %q; use an address, a CIDR such as 192.168.0.0/16, or %s", name, text, AllClients)
			}
		}
	}
}
