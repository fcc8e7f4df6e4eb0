package compose

import (
	"net/netip"
	"slices"
	"strconv"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// This file reads the driver_opts of bridge and overlay networks, and of a service's attachment. An option works, or is
// ignored, or is refused for the values that would protect something.

const (
	dockerOption = "com.docker.network."
	bridgeOption = dockerOption + "bridge."

	hostBindingOption = bridgeOption + "host_binding_ipv4"
	iccOption         = bridgeOption + "enable_icc"
	sysctlsOption     = dockerOption + "endpoint.sysctls"
)

// driverOption is an option of Docker's network drivers that has no effect here.
type driverOption struct {
	name     string
	harmless string // why the values that are not refused may be ignored

	protects func(value string, n types.NetworkConfig) bool // nil if no value is refused
	refused  string                                         // those values, for the reference
	fix      string
}

var driverOptions = []driverOption{
	{
		name: iccOption, harmless: "true is the default, and false separates nothing while one task is on the network",
		refused: "false, with several tasks", // see checkIsolatedNetworks
	},
	{
		name:     bridgeOption + "enable_ip_masquerade",
		harmless: "true is the default, and an internal network has no outbound traffic",
		protects: func(value string, n types.NetworkConfig) bool { return isFalse(value) && !n.Internal },
		refused:  "false, unless internal",
		fix:      "outbound traffic would leave with the node's address; use internal: true, x-gitops allow or a macvlan network",
	},
	{
		name: bridgeOption + "gateway_mode_ipv4", harmless: harmlessGatewayMode,
		protects: changesGateway, refused: "routed; isolated, unless internal", fix: gatewayModeFix,
	},
	{
		name: bridgeOption + "gateway_mode_ipv6", harmless: harmlessGatewayMode,
		protects: func(value string, n types.NetworkConfig) bool { return hasIPv6(n) && changesGateway(value, n) },
		refused:  "the same, with enable_ipv6", fix: gatewayModeFix,
	},
	{
		name: bridgeOption + "inhibit_ipv4", harmless: "false is the default",
		protects: func(value string, _ types.NetworkConfig) bool { return !isFalse(value) },
		refused:  "true", fix: "tasks would reach the node and the outside through it; use internal: true or a macvlan network",
	},
	{
		name: dockerOption + "host_ipv4", harmless: harmlessSource,
		protects: choosesSource, refused: "an address, unless internal", fix: sourceFix,
	},
	{
		name: dockerOption + "host_ipv6", harmless: harmlessSource,
		protects: func(value string, n types.NetworkConfig) bool { return hasIPv6(n) && choosesSource(value, n) },
		refused:  "the same, with enable_ipv6", fix: sourceFix,
	},
	{name: bridgeOption + "name", harmless: "it only names the bridge; firewall rules must use the generated name instead"},
	{name: bridgeOption + "default_bridge", harmless: "it only marks Docker's own docker0"},
	{name: bridgeOption + "trusted_host_interfaces", harmless: "it only admits more traffic; publish the ports instead"},
	{name: dockerOption + "container_iface_prefix", harmless: "it only names interfaces; use interface_name"},
	{name: dockerOption + "driver.mtu", harmless: "all networks share the overlay's MTU; set `gitopsd install --mtu`"},
	{name: dockerOption + "driver.overlay.vxlanid_list", harmless: "networks are kept apart by firewall rules, not by VXLAN IDs"},
}

const (
	harmlessGatewayMode = "nat is the default, nat-unprotected only admits more traffic, and internal networks are isolated"
	gatewayModeFix      = "ports would open on the node, and outbound traffic have its address; use internal: true or a macvlan network"
	harmlessSource      = "the network has no such outbound traffic, or no address is chosen"
	sourceFix           = "outbound traffic would leave with another address; use a macvlan network, or an SNAT rule on the host"
	harmlessUnknown     = "Docker's bridge and overlay drivers do not read it either"
	harmlessEndpoint    = "it restricts no traffic; to name the interface, use interface_name"
)

func isFalse(value string) bool {
	on, err := strconv.ParseBool(value)
	return err == nil && !on
}

func hasIPv6(n types.NetworkConfig) bool { return n.EnableIPv6 != nil && *n.EnableIPv6 }

func changesGateway(mode string, n types.NetworkConfig) bool {
	return !n.Internal && !slices.Contains([]string{"", "nat", "nat-unprotected"}, mode)
}

func choosesSource(value string, n types.NetworkConfig) bool {
	addr, _ := netip.ParseAddr(value)
	return !n.Internal && value != "" && !addr.IsUnspecified()
}

// networkOptions validates and reports the options of a bridge or overlay network.
func (c *converter) networkOptions(key string, n types.NetworkConfig) {
	for _, name := range sortedKeys(n.DriverOpts) {
		value := n.DriverOpts[name]
		pos, _ := c.Locate("networks", key, "driver_opts", name)
		option := driverOption{harmless: harmlessUnknown}
		if at := slices.IndexFunc(driverOptions, func(o driverOption) bool { return o.name == name }); at >= 0 {
			option = driverOptions[at]
		}
		switch {
		case name == "encrypted":
			if !isFalse(value) { // Swarm's own form has no value
				c.Add(manifest.Notice, manifest.RuleEncryptedNetwork, pos, "",
					"network %s is encrypted between nodes if the cluster uses the default overlay, WireGuard", key)
			}
		case bool(n.External):
			c.Add(manifest.Notice, "key-no-effect", pos, "",
				"networks.%s.driver_opts: %s is ignored: an external network has the options of its owner", key, name)
		case name == hostBindingOption:
			if addr, err := netip.ParseAddr(value); err != nil || addr.Zone() != "" {
				c.Errorf("network", pos, "networks.%s.driver_opts: %s is %q; use an address such as 127.0.0.1", key, name, value)
			} else if addr != netip.IPv4Unspecified() {
				c.Out.Origins[render.HostBindingOrigin(key)] = pos
			}
		case option.protects != nil && option.protects(value, n):
			c.Errorf("key-refused", pos, "networks.%s.driver_opts: %s: %s is not supported: %s", key, name, value, option.fix)
		case name == iccOption && isFalse(value):
			c.Out.Origins[render.IsolationOrigin(key)] = pos
		default:
			c.Add(manifest.Notice, "key-no-effect", pos, "", "networks.%s.driver_opts: %s is ignored: %s",
				key, name, option.harmless)
		}
	}
}

// attachmentOptions reports the driver_opts of a service on a network.
func (c *converter) attachmentOptions(service, key string, options map[string]string) {
	for _, name := range sortedKeys(options) {
		if name == sysctlsOption && options[name] != "" {
			c.Report(manifest.Error, "key-refused", service, key,
				"%s: %s is not supported; set them under sysctls, with the interface's name in place of IFNAME", key, name)
		} else {
			c.Notice(service, key, "%s: %s is ignored: %s", key, name, harmlessEndpoint)
		}
	}
}

// defaultHostIP returns the address of the ports that name none, or "" for all. As in Docker, the network of the default
// route decides.
func (c *converter) defaultHostIP(in types.ServiceConfig) string {
	for _, key := range byPriority(in.Networks) {
		n := c.project.Networks[key]
		if n.Internal || n.Driver == "macvlan" {
			continue
		}
		if _, isBound := c.Out.Origins[render.HostBindingOrigin(key)]; isBound {
			return n.DriverOpts[hostBindingOption]
		}
		break
	}
	return ""
}

// checkIsolatedNetworks refuses enable_icc: false where tasks could reach each other. Network policy cannot express it,
// because its rules cover all networks of a service, and its published ports too.
func (c *converter) checkIsolatedNetworks(parts map[string]*part) {
	for _, n := range c.Out.Networks {
		pos, isIsolated := c.Out.Origins[render.IsolationOrigin(n.Key)]
		if !isIsolated {
			continue
		}
		tasks := 0
		for _, p := range parts {
			s := &p.service
			if !slices.ContainsFunc(s.Networks, func(a manifest.Attachment) bool { return a.Network == n.Name }) {
				continue
			}
			if tasks++; hasSeveralTasks(s) {
				tasks++
			}
		}
		if tasks > 1 {
			c.Errorf("key-refused", pos, "networks.%s.driver_opts: %s: false is not supported: its tasks would reach each other; "+
				"give each service its own network, or replace the option with x-gitops allow", n.Key, iccOption)
		}
	}
}

func hasSeveralTasks(s *manifest.Service) bool {
	return s.Replicas > 1 || s.IsGlobal() || s.Autoscale != nil
}
