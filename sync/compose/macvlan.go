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
	pool := poolOf(in.Ipam.Config[i], refuse)
	out.Range, out.Reserved = pool.Range, pool.Reserved
	return out
}

// poolOf reads ip_range and aux_addresses.
func poolOf(pool *types.IPAMPool, refuse refuseFunc) (out manifest.AddressPool) {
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

// bridgePools applies the pools of bridge networks. Earlier releases ignored them, so a mistake is only a warning.
func (c *converter) bridgePools() {
	for i := range c.Out.Networks {
		n := &c.Out.Networks[i]
		for _, in := range c.project.Networks[n.Key].Ipam.Config {
			if n.Macvlan != nil || n.External || in == nil || in.IPRange == "" && len(in.AuxiliaryAddresses) == 0 {
				continue
			}
			isValid := true
			warn := func(part, format string, args ...any) {
				pos, _ := c.Locate("networks", n.Key, part)
				isValid = false
				c.Add(manifest.Warn, "key-no-effect", pos, "", "networks."+n.Key+": "+format, args...)
			}
			if strings.Contains(in.Subnet, ":") {
				warn("ipam", "ip_range and aux_addresses have no effect on IPv6; set ipv6_address on the services")
			} else if pool := poolOf(in, warn); isValid {
				n.Pool = &pool
			}
		}
	}
}

// dropMacvlanPorts ignores the ports of a service that has only macvlan networks, as Docker does.
func (c *converter) dropMacvlanPorts(s *manifest.Service) {
	hasBridge := slices.ContainsFunc(s.Networks, func(a manifest.Attachment) bool { return !c.IsMacvlan(a) })
	if len(s.Ports) > 0 && len(s.Networks) > 0 && !hasBridge {
		c.Notice(s.Name, "ports", "ports is ignored on a macvlan network, where the LAN reaches the task directly")
		s.Ports = nil
	}
}
