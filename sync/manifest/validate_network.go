package manifest

import (
	"net/netip"
	"slices"
	"strings"
)

// privateRanges are not routed on the Internet: RFC 1918, 6598 (shared), 2544 (benchmarks) and 5737 (documentation).
var privateRanges = []netip.Prefix{
	netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("172.16.0.0/12"), netip.MustParsePrefix("192.168.0.0/16"),
	netip.MustParsePrefix("100.64.0.0/10"), netip.MustParsePrefix("198.18.0.0/15"),
	netip.MustParsePrefix("192.0.2.0/24"), netip.MustParsePrefix("198.51.100.0/24"),
	netip.MustParsePrefix("203.0.113.0/24"),
}

func (v *validator) checkNetwork(n *Network) {
	at := "networks." + n.Key
	if n.Subnet == "" {
		if n.Gateway != "" {
			v.report("network-subnet", "", at,
				"network %s has a gateway but no subnet; give it a subnet under ipam.config", n.Key)
		}
		return
	}
	subnet, err := netip.ParsePrefix(n.Subnet)
	switch {
	case err != nil || !subnet.Addr().Is4():
		v.report("network-subnet", "", at,
			"subnet %q of network %s is not an IPv4 network such as 10.5.0.0/24", n.Subnet, n.Key)
		return
	case subnet.Masked() != subnet:
		v.report("network-subnet",
			"", at, "subnet %s of network %s has host bits set; did you mean %s?", n.Subnet, n.Key, subnet.Masked())
	case subnet.Bits() > 29:
		v.report("network-subnet", "", at, "subnet %s of network %s is too small; use /29 or larger", n.Subnet, n.Key)
	case !slices.ContainsFunc(privateRanges, func(r netip.Prefix) bool {
		return r.Contains(subnet.Addr()) && r.Bits() <= subnet.Bits()
	}):
		private := subnet.Addr().As4()
		private[0] = 10
		v.report("network-subnet", "", at, "subnet %s of network %s is not private and would hide public addresses; "+
			"use part of 10.0.0.0/8, 172.16.0.0/12 or 192.168.0.0/16, such as %s, also for its gateway and fixed addresses",
			n.Subnet, n.Key, netip.PrefixFrom(netip.AddrFrom4(private), max(subnet.Bits(), 16)))
	}
	if n.Gateway != "" {
		if gw, err := netip.ParseAddr(n.Gateway); err != nil || !subnet.Contains(gw) {
			v.report("network-subnet", "", at,
				"gateway %q of network %s must be an address in subnet %s", n.Gateway, n.Key, n.Subnet)
		}
	}
}

func (v *validator) checkAttachment(s *Service, a Attachment) {
	at := s.Name + ".networks[" + a.Network + "]"
	n := v.networks[a.Network]
	if n == nil {
		v.report("network-unknown", s.Name, at, "undefined network %q; declare it under the top-level networks",
			a.Network)
		return
	}
	for _, alias := range a.Aliases {
		if !namePattern.MatchString(alias) {
			v.report("container-value", s.Name, at,
				"invalid alias %q; use letters, digits, ., - and _, starting with a letter or digit", alias)
		}
	}
	if a.IPv4 == "" {
		return
	}
	addr, err := netip.ParseAddr(a.IPv4)
	if err != nil || !addr.Is4() {
		v.report("address", s.Name, at, "%q is not an IPv4 address", a.IPv4)
		return
	}
	if s.Mode != Replicated || s.Replicas > 1 {
		v.report("address", s.Name, at,
			"fixed address %s requires a replicated service with one task; remove ipv4_address", a.IPv4)
	}
	if n.External {
		return // another stack defines its subnet
	}
	subnet, err := netip.ParsePrefix(n.Subnet)
	if n.Subnet == "" || err != nil {
		v.report("address", s.Name, at,
			"fixed address %s needs a network with a subnet; give %s one under ipam.config", a.IPv4, n.Key)
		return
	}
	if !subnet.Contains(addr) || addr == subnet.Masked().Addr() || a.IPv4 == n.Gateway {
		v.report("address", s.Name, at,
			"fixed address %s is not assignable in network %s (%s); choose another in that subnet",
			a.IPv4, n.Key, n.Subnet)
	}
	for i := range v.stack.Services {
		other := &v.stack.Services[i]
		for _, b := range other.Networks {
			if other.Name < s.Name && b.Network == a.Network && b.IPv4 == a.IPv4 {
				v.report("address", s.Name, at,
					"fixed address %s is already used by service %s; choose another", a.IPv4, other.Name)
			}
		}
	}
}

// checkNameResolution checks the values for a container's resolv.conf, hosts file and host name.
func (v *validator) checkNameResolution(s *Service) {
	if n := s.Hostname; n != "" && !strings.Contains(n, "{{") && (!namePattern.MatchString(n) || len(n) > 64) {
		v.report("container-value", s.Name, s.Name+".hostname",
			"invalid hostname %.80q; use at most 64 letters, digits, ., - and _", n)
	}
	for _, w := range slices.Concat(s.DNS.Search, s.DNS.Options) {
		if strings.ContainsFunc(w, isSpaceOrControl) {
			v.report("container-value", s.Name, s.Name+".dns",
				"invalid resolv.conf entry %q; use one word per search domain or option", w)
		}
	}
	for _, h := range s.ExtraHosts {
		if name, _, _ := strings.Cut(h, "="); name == "" || strings.ContainsFunc(name, isSpaceOrControl) {
			v.report("container-value", s.Name, s.Name+".extraHosts",
				"invalid extra host %q; use a name and an address, such as db=10.0.0.5", h)
		}
	}
}

// checkPorts finds invalid ports, and host ports that two services publish or that one publishes twice.
func (v *validator) checkPorts() {
	type key struct {
		port  uint16
		proto string
	}
	type use struct{ service, ip string }
	taken := map[key][]use{}
	for i := range v.stack.Services {
		s := &v.stack.Services[i]
		for _, p := range s.Ports {
			at := s.Name + ".ports"
			if p.Target == 0 {
				v.report("port", s.Name, at, "a container port must be from 1 to 65535")
			}
			if !slices.Contains([]string{"tcp", "udp", "sctp"}, p.Proto()) {
				v.report("port", s.Name, at, "protocol %q of port %d is not tcp, udp or sctp", p.Protocol, p.Target)
			}
			if p.Published == 0 {
				continue
			}
			k := key{p.Published, p.Proto()}
			for _, u := range taken[k] {
				if u.ip == "" || p.HostIP == "" || u.ip == p.HostIP {
					if u.service == s.Name {
						v.report("port-twice",
							s.Name, at,
							"host port %d/%s is published twice; remove one of the entries", p.Published, p.Proto())
						break
					}
					v.report("port-shared", s.Name, at, "port %d/%s is also published by service %s, "+
						"so the two cannot run on the same machine; use different ports",
						p.Published, p.Proto(), u.service)
					v.problems[len(v.problems)-1].Severity = Warn // both work on different nodes
					break
				}
			}
			taken[k] = append(taken[k], use{s.Name, p.HostIP})
		}
	}
}

// SubnetAdvice says how to give an external network the subnet that a fixed address on it needs.
func SubnetAdvice(stack, network, address string) string {
	gateway := address[:strings.LastIndex(address, ".")+1] + "1"
	return "add `{name: " + stack + ", vars: {GITOPS_SUBNETS: " + network + "=" + gateway + "/24}}` to stacks in gitops.yaml, " +
		"with the gateway and prefix length that the network had in Docker"
}
