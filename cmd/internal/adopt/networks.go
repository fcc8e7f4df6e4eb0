package adopt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// network holds the fields of `docker network inspect` that recreate a network.
type network struct {
	ID, Name, Driver                 string
	Internal, Attachable, EnableIPv6 bool
	Options, Labels                  map[string]string
	IPAM                             struct{ Config []pool }

	Endpoints map[string]endpoint `json:",omitempty"` // by container ID; only in a journal
}

type pool struct {
	Subnet, Gateway, IPRange string
	AuxiliaryAddresses       map[string]string
}

type endpoint struct {
	Aliases    []string
	Links      []string
	IPAMConfig struct{ IPv4Address, IPv6Address string }
}

// gateway returns the network's IPv4 gateway with the length of its subnet.
func (n network) gateway() netip.Prefix {
	for _, p := range n.IPAM.Config {
		if subnet, err := netip.ParsePrefix(p.Subnet); err == nil && subnet.Addr().Is4() {
			addr, err := netip.ParseAddr(p.Gateway)
			if err != nil {
				addr = subnet.Masked().Addr().Next()
			}
			return netip.PrefixFrom(addr, subnet.Bits())
		}
	}
	return netip.Prefix{}
}

// overlaps reports whether one of the network's subnets overlaps a prefix.
func (n network) overlaps(prefix string) bool {
	other, _ := netip.ParsePrefix(prefix)
	return slices.ContainsFunc(n.IPAM.Config, func(p pool) bool {
		subnet, _ := netip.ParsePrefix(p.Subnet)
		return subnet.Overlaps(other)
	})
}

func (c container) hasOwnNetwork() bool {
	mode := c.HostConfig.NetworkMode
	return mode != "host" && mode != "none" && !strings.HasPrefix(mode, "container:")
}

// networks lists the user-defined networks of a container.
func (c container) networks() []string {
	return slices.DeleteFunc(state.Keys(c.NetworkSettings.Networks), func(name string) bool {
		return name == "bridge" || name == "host" || name == "none"
	})
}

func (c container) mountsDockerSocket() bool {
	return slices.ContainsFunc(c.Mounts, mount.isDockerSocket)
}

// routes reports whether c is a proxy that finds the other container through its labels.
func (c container) routes(other container) bool {
	for _, proxy := range []string{"traefik", "caddy"} {
		isLabel := func(key string) bool { return strings.HasPrefix(key, proxy) }
		if c.mountsDockerSocket() && strings.Contains(c.Config.Image, proxy) &&
			other.Config.Labels["traefik.enable"] != "false" &&
			slices.ContainsFunc(state.Keys(other.Config.Labels), isLabel) {
			return true
		}
	}
	return false
}

// link names what connects two containers, or returns "".
func (h *host) link(a, b container) string {
	for _, name := range a.networks() {
		if slices.Contains(b.networks(), name) && h.networks[name].Driver != "macvlan" {
			return "network " + name
		}
	}
	switch {
	case a.HostConfig.NetworkMode == "container:"+b.ID || b.HostConfig.NetworkMode == "container:"+a.ID:
		return "network namespace"
	case a.routes(b) || b.routes(a):
		return "proxy labels"
	}
	return ""
}

// cutOff lists the containers that stay in Docker and lose their connection to a project.
func (h *host) cutOff(p *project) (out []string) {
	for _, other := range p.others {
		for _, c := range p.containers {
			if link := h.link(c, other); link != "" && c.State.Running {
				out = append(out, other.name()+" ("+link+")")
				break
			}
		}
	}
	return out
}

// externalSubnets returns the entries of compose.SubnetsVariable for a project: the networks on which it
// has a fixed address, and that no adopted project declares.
func (a *Adoption) externalSubnets(m *move) (entries []string) {
	for _, c := range m.project.containers {
		for _, name := range c.networks() {
			n := a.host.networks[name]
			isDeclared := slices.ContainsFunc(a.moves, func(o *move) bool { return o.name == n.Labels[composeLabel+"project"] })
			if c.NetworkSettings.Networks[name].IPAMConfig.IPv4Address != "" && n.Driver == "bridge" && !isDeclared {
				entries = append(entries, name+"="+n.gateway().String())
			}
		}
	}
	slices.Sort(entries)
	return slices.Compact(entries)
}

// declaredNetworks returns each network of the layouts as its owner has it.
func declaredNetworks(layouts []api.Layout) map[string]manifest.Network {
	out := map[string]manifest.Network{}
	for _, layout := range layouts {
		for name, n := range layout.Networks {
			if _, isKnown := out[name]; !isKnown || !n.External {
				out[name] = n
			}
		}
	}
	return out
}

// checkNetworks fails if a task could not get its fixed address, and reports a LAN that would become a bridge.
func (p *plan) checkNetworks(h *host, declared map[string]manifest.Network) error {
	for _, service := range state.Keys(p.layout.Containers) {
		process := cmp.Or(p.layout.Containers[service].Process, &api.ProcessLayout{})
		for _, at := range process.Networks {
			n := declared[at.Network]
			if driver := h.networks[at.Network].Driver; strings.HasSuffix(driver, "vlan") && n.Macvlan == nil {
				p.differ("network %s has the driver %s in Docker, but would be a bridge; declare it with "+
					"`driver: macvlan` in one stack", at.Network, driver)
			}
			for _, pair := range [][2]string{{n.Subnet, at.IPv4}, {n.Subnet6, at.IPv6}} {
				subnet, _ := netip.ParsePrefix(pair[0])
				if addr, err := netip.ParseAddr(pair[1]); err == nil && !subnet.Contains(addr) {
					return fmt.Errorf("service %s has the fixed address %s, which is outside gitopsd's network %s; stop "+
						"the stacks that use that network, or declare it with Docker's subnet", service, addr, at.Network)
				}
			}
		}
	}
	return nil
}

// networksToRelease returns Docker's bridges whose subnet a stack needs, with what restores them.
func (h *host) networksToRelease(declared map[string]manifest.Network, staying []container) ([]network, error) {
	var out []network
	for _, name := range state.Keys(h.networks) {
		n := h.networks[name]
		isNeeded := slices.ContainsFunc(state.Keys(declared), func(name string) bool {
			own := declared[name]
			return own.Macvlan == nil && (n.overlaps(own.Subnet) || n.overlaps(own.Subnet6))
		})
		if !isNeeded || n.Driver != "bridge" {
			continue
		}
		if name == "bridge" {
			return nil, fmt.Errorf("a stack needs subnet %s of Docker's default bridge; change it", n.gateway().Masked())
		}
		if i := slices.IndexFunc(staying, func(c container) bool { return slices.Contains(c.networks(), name) }); i >= 0 {
			return nil, fmt.Errorf("a stack needs subnet %s of Docker's network %s, which container %s still uses; "+
				"adopt its project in the same command, or stop it", n.gateway().Masked(), name, staying[i].name())
		}
		n.Endpoints = map[string]endpoint{}
		for _, c := range h.containers {
			if e, isMember := c.NetworkSettings.Networks[name]; isMember {
				n.Endpoints[c.ID] = e
			}
		}
		out = append(out, n)
	}
	return out, nil
}

func (n network) createArguments() []string {
	args := []string{
		"network", "create", "--driver=" + n.Driver, fmt.Sprint("--internal=", n.Internal),
		fmt.Sprint("--attachable=", n.Attachable), fmt.Sprint("--ipv6=", n.EnableIPv6),
	}
	for _, p := range n.IPAM.Config {
		args = appendFlags(args, "--subnet", p.Subnet)
		args = appendFlags(args, "--gateway", p.Gateway)
		args = appendFlags(args, "--ip-range", p.IPRange)
		args = appendFlags(args, "--aux-address", assignments(p.AuxiliaryAddresses)...)
	}
	args = appendFlags(args, "--opt", assignments(n.Options)...)
	return append(appendFlags(args, "--label", assignments(n.Labels)...), "--", n.Name)
}

func appendFlags(args []string, flag string, values ...string) []string {
	for _, value := range values {
		if value != "" {
			args = append(args, flag+"="+value)
		}
	}
	return args
}

func assignments(m map[string]string) (out []string) {
	for _, key := range state.Keys(m) {
		out = append(out, key+"="+m[key])
	}
	return out
}

// restoreNetworks recreates the released networks and reconnects their stopped containers, which refer to
// a network by its ID. It can be repeated.
func (a *Adoption) restoreNetworks(ctx context.Context, networks []network) error {
	if len(networks) == 0 {
		return nil
	}
	h, err := a.docker.snapshot(ctx)
	if err != nil {
		return err
	}
	var errs []error
	for _, n := range networks {
		if _, exists := h.networks[n.Name]; !exists {
			if err := awaitFreeAddress(ctx, n); err != nil {
				return err
			}
			a.Logf("restoring Docker's network %s", n.Name)
			if err := a.docker.run(ctx, queryTimeout, nil, n.createArguments()...); err != nil {
				return err
			}
		}
		for _, c := range h.containers {
			if e, isMember := n.Endpoints[c.ID]; isMember && !c.State.Running {
				errs = append(errs, a.docker.reconnect(ctx, n.Name, c, e))
			}
		}
	}
	return errors.Join(errs...)
}

func (d docker) reconnect(ctx context.Context, network string, c container, e endpoint) error {
	if _, isConnected := c.NetworkSettings.Networks[network]; isConnected {
		if err := d.run(ctx, queryTimeout, nil, "network", "disconnect", "--force", "--", network, c.ID); err != nil {
			return err
		}
	}
	args := appendFlags([]string{"network", "connect"}, "--alias", e.Aliases...)
	args = appendFlags(args, "--link", e.Links...)
	args = appendFlags(args, "--ip", e.IPAMConfig.IPv4Address)
	args = appendFlags(args, "--ip6", e.IPAMConfig.IPv6Address)
	return d.run(ctx, queryTimeout, nil, append(args, "--", network, c.ID)...)
}

// awaitFreeAddress waits until the agent has removed its bridge with a subnet of the network.
func awaitFreeAddress(ctx context.Context, n network) error {
	const pollInterval = 100 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	for {
		addrs, err := net.InterfaceAddrs()
		if err != nil || !slices.ContainsFunc(addrs, func(addr net.Addr) bool {
			prefix, _ := netip.ParsePrefix(addr.String())
			return slices.ContainsFunc(n.IPAM.Config, func(p pool) bool { return p.Subnet == prefix.Masked().String() })
		}) {
			return err
		}
		if !ctxtime.Sleep(ctx, pollInterval) {
			return fmt.Errorf("the subnet of network %s is still in use; stop the other stacks on that network", n.Name)
		}
	}
}
