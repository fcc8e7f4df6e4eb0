package compose

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

var interfaceName = regexp.MustCompile(`^[\w.@+-]{1,15}$`)

// refuseFunc reports an error at a key of a network.
type refuseFunc = func(part, format string, args ...any)

// macvlanOf reads the settings of a network with driver: macvlan.
func macvlanOf(in types.NetworkConfig, refuse refuseFunc) *manifest.Macvlan {
	out := &manifest.Macvlan{Parent: in.DriverOpts["parent"]}
	if !interfaceName.MatchString(out.Parent) {
		refuse("driver_opts", "macvlan needs the name of the host's interface; set driver_opts: {parent: eth0}")
	}
	switch mode := in.DriverOpts["macvlan_mode"]; mode {
	case "", "bridge":
	case "private", "vepa", "passthru":
		out.Mode = mode
	default:
		refuse("driver_opts", "unknown macvlan_mode %q; use bridge, private, vepa or passthru", mode)
	}
	i := slices.IndexFunc(in.Ipam.Config, func(p *types.IPAMPool) bool {
		return p != nil && p.Subnet != "" && !strings.Contains(p.Subnet, ":")
	})
	if i < 0 {
		refuse("ipam", "macvlan needs the subnet of the LAN; set it under ipam.config")
		return out
	}
	pool := in.Ipam.Config[i]
	subnet, _ := netip.ParsePrefix(pool.Subnet) // manifest.Validate reports an invalid one
	if pool.IPRange != "" {
		part, err := netip.ParsePrefix(pool.IPRange)
		if err != nil || !subnet.Contains(part.Addr()) || part.Bits() < subnet.Bits() {
			refuse("ipam", "ip_range %q must be a network inside subnet %s", pool.IPRange, pool.Subnet)
		}
		out.Range = part.Masked().String()
	}
	for _, name := range sortedKeys(pool.AuxiliaryAddresses) {
		addr, err := netip.ParseAddr(pool.AuxiliaryAddresses[name])
		if err != nil || !subnet.Contains(addr) {
			refuse("ipam", "aux_addresses.%s must be an address in subnet %s", name, pool.Subnet)
		}
		out.Reserved = append(out.Reserved, addr.String())
	}
	slices.Sort(out.Reserved)
	return out
}

// isMacvlanKey reports whether an attribute that other networks ignore belongs to a macvlan network.
func isMacvlanKey(model map[string]any, path []string) bool {
	if len(path) < 3 || path[0] != "networks" {
		return false
	}
	networks, _ := model["networks"].(map[string]any)
	network, _ := networks[path[1]].(map[string]any)
	return network["driver"] == "macvlan" && slices.ContainsFunc(path[2:], func(key string) bool {
		return key == "driver_opts" || key == "ip_range" || key == "aux_addresses"
	})
}

// dropMacvlanPorts ignores the ports of a service that has only macvlan networks, as Docker does.
func (c *converter) dropMacvlanPorts(s *manifest.Service) {
	hasBridge := slices.ContainsFunc(s.Networks, func(a manifest.Attachment) bool { return !c.IsMacvlan(a) })
	if len(s.Ports) > 0 && len(s.Networks) > 0 && !hasBridge {
		c.Notice(s.Name, "ports", "ports is ignored on a macvlan network, where the LAN reaches the task directly")
		s.Ports = nil
	}
}
