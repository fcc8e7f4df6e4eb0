package compose

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reads IPv6 settings and the less common keys of a network attachment.

// smallestSubnet6 leaves room for the low bits of a task's IPv4 address.
const (
	largestSubnet6, smallestSubnet6 = 32, 112
	maxLinkLocal                    = 16
)

var (
	documentation6 = netip.MustParsePrefix("2001:db8::/32")
	taskInterface  = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_-]{0,14}$`)
)

// isPrivate6 reports whether an address is IPv6 and hides no public address.
func isPrivate6(addr netip.Addr) bool {
	return addr.Is6() && !addr.Is4In6() && addr.Zone() == "" && (addr.IsPrivate() || documentation6.Contains(addr))
}

// networkIPv6 reads enable_ipv6 and the IPv6 subnet.
func (c *converter) networkIPv6(in types.NetworkConfig, n *manifest.Network) {
	notice := func(part, format string, args ...any) {
		pos, _ := c.Locate("networks", n.Key, part)
		c.Add(manifest.Notice, "key-no-effect", pos, "", format, args...)
	}
	n.IPv6 = in.EnableIPv6 != nil && *in.EnableIPv6 && !n.External
	if n.IPv6 && n.Macvlan != nil {
		n.IPv6 = false
		notice("enable_ipv6", "macvlan network %s gets no IPv6 addresses; use a bridge network for IPv6", n.Key)
	}
	for _, pool := range in.Ipam.Config {
		if pool == nil || !strings.Contains(pool.Subnet, ":") {
			continue
		}
		p, err := netip.ParsePrefix(pool.Subnet)
		switch {
		case !n.IPv6:
			notice("ipam", "subnet %s is ignored: the network has no IPv6", pool.Subnet)
		case n.Subnet6 != "":
			notice("ipam", "subnet %s is ignored: a network has one IPv6 subnet", pool.Subnet)
		case err != nil || !isPrivate6(p.Addr()) || p.Bits() < largestSubnet6 || p.Bits() > smallestSubnet6:
			notice("ipam", "subnet %s is replaced by a unique local prefix; to choose one, use a /32 to /112 in fd00::/8",
				pool.Subnet)
		default:
			n.Subnet6 = p.Masked().String()
		}
	}
}

// attachmentKeys reads interface_name, link_local_ips and ipv6_address.
func (c *converter) attachmentKeys(p *part, key string, cfg *types.ServiceNetworkConfig, a *manifest.Attachment) {
	s, at := &p.service, "networks."+key+"."
	c.attachmentOptions(s.Name, at+"driver_opts", cfg.DriverOpts)
	if a.Interface = cfg.InterfaceName; a.Interface != "" {
		isTaken := slices.ContainsFunc(s.Networks, func(b manifest.Attachment) bool { return b.Interface == a.Interface })
		if isTaken || a.Interface == "lo" || !taskInterface.MatchString(a.Interface) || c.IsMacvlan(*a) && len(a.Interface) > 10 {
			c.Refuse(s.Name, at+"interface_name", "%q is invalid or used twice; use up to 15 letters, digits, - and _ "+
				"(10 on a macvlan network)", a.Interface)
		}
	}
	for _, text := range cfg.LinkLocalIPs {
		addr, err := netip.ParseAddr(text)
		if err != nil || !addr.IsLinkLocalUnicast() || addr.Zone() != "" || len(cfg.LinkLocalIPs) > maxLinkLocal {
			c.Refuse(s.Name, at+"link_local_ips", "%q: list up to 16 addresses in 169.254.0.0/16 or fe80::/10", text)
		}
		a.LinkLocal = append(a.LinkLocal, addr.Unmap().String())
	}
	if cfg.Ipv6Address == "" {
		return
	}
	addr, _ := netip.ParseAddr(cfg.Ipv6Address)
	fits := slices.ContainsFunc(c.Out.Networks, func(n manifest.Network) bool {
		subnet, _ := netip.ParsePrefix(n.Subnet6)
		return n.Name == a.Network && (n.External || subnet.Contains(addr) && addr != subnet.Addr())
	})
	a.IPv6 = addr.String()
	switch {
	case !isPrivate6(addr) || !fits:
		c.Refuse(s.Name, at+"ipv6_address", "%q is not in the network's IPv6 subnet; set enable_ipv6: true and "+
			"a subnet in fd00::/8 under ipam.config", cfg.Ipv6Address)
	case s.Mode != manifest.Replicated || s.Replicas > 1:
		c.Refuse(s.Name, at+"ipv6_address", "a fixed address requires a replicated service with one task; remove the key")
	}
	for _, name := range sortedKeys(c.project.Services) {
		if other := c.project.Services[name].Networks[key]; name < s.Name && other != nil {
			if taken, _ := netip.ParseAddr(other.Ipv6Address); taken.IsValid() && taken == addr {
				c.Refuse(s.Name, at+"ipv6_address", "%s is already used by service %s; choose another", addr, name)
			}
		}
	}
}

// externalLinks accepts the links that only repeat a name: it resolves on a shared network anyway.
func (c *converter) externalLinks(in types.ServiceConfig) {
	for _, link := range in.ExternalLinks {
		if name, alias, _ := strings.Cut(link, ":"); alias != "" && alias != name {
			c.Refuse(in.Name, "external_links", "a stack cannot name another stack's service; "+
				"add %q to the aliases of %s on the shared network", alias, name)
		}
	}
}
