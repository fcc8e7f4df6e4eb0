package dockerapi

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/moby/moby/api/types/network"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// overlay is a network that a visible service is attached to.
type overlay struct {
	identity
	state.Network
	labels  map[string]string
	changed time.Time
}

var networkFilters = filters[*overlay]{
	"id":       hasIDPrefix[*overlay],
	"name":     matchesName[*overlay],
	"label":    func(n *overlay, v string) bool { return hasLabel(n.labels, v) },
	"driver":   func(_ *overlay, v string) bool { return v == "overlay" },
	"scope":    func(_ *overlay, v string) bool { return v == "swarm" },
	"type":     func(_ *overlay, v string) bool { return v == "custom" },
	"dangling": func(_ *overlay, v string) bool { return v == "false" || v == "0" },
}

func networkIdentity(name string) identity { return identity{objectID("network", name), name} }

func (s *snapshot) addNetworks() {
	names, stacks := map[string]bool{}, map[string]bool{}
	for _, t := range s.tasks {
		stacks[t.Stack] = true
		for name := range t.Addrs {
			names[name] = true
		}
	}
	for _, name := range state.Keys(names) {
		e, _ := s.view.Networks.Get(name)
		n := &overlay{networkIdentity(name), e.Value, map[string]string{}, s.wall(e.At)}
		if s.scope.machine != "" {
			s.limitToMachine(n, stacks)
		}
		if declared := s.declaredStack(n.Stack); stacks[n.Stack] && declared != nil {
			n.addLabels(declared.Networks, s.scope.projectOf(n.Stack, declared.Project))
		}
		s.networks = append(s.networks, n)
	}
}

// declaredStack returns the applied settings of a stack, or nil.
func (s *snapshot) declaredStack(name string) *manifest.Stack {
	stack, _ := s.view.Stacks.Get(name)
	if release := s.view.AppliedRelease(&stack.Value); release != nil {
		return &release.Stack
	}
	return nil
}

// limitToMachine gives a network the settings of the caller's node, the subnets of the visible tasks, and an owner among
// the visible stacks.
func (s *snapshot) limitToMachine(n *overlay, stacks map[string]bool) {
	subnets := map[string]string{}
	for _, t := range s.tasks {
		if t.Addrs[n.name] == "" {
			continue
		}
		subnets[t.Node] = n.Subnets[t.Node]
		if s.view.NodeName(t.Node) == s.scope.machine {
			n.Network = n.On(t.Node)
		}
	}
	n.Subnets = subnets
	isDeclaration := func(d manifest.Network) bool { return d.Name == n.name && !d.External }
	for _, name := range state.Keys(stacks) {
		declared := s.declaredStack(name)
		if !stacks[n.Stack] && declared != nil && slices.ContainsFunc(declared.Networks, isDeclaration) {
			n.Stack = name
		}
	}
}

func (n *overlay) addLabels(declared []manifest.Network, project string) {
	for _, d := range declared {
		if d.Name == n.name {
			n.labels = merge(d.Labels, map[string]string{
				labelNamespace: project, labelProject: project, "com.docker.compose.network": d.Key,
			})
		}
	}
}

// address returns a task's address with the length of its subnet, or an invalid prefix.
func (s *snapshot) address(t *task, networkName string) netip.Prefix {
	addr, _ := netip.ParseAddr(t.Addrs[networkName])
	n, _ := s.view.Networks.Get(networkName)
	if subnet, err := netip.ParsePrefix(n.Value.Subnets[t.Node]); err == nil {
		return netip.PrefixFrom(addr, subnet.Bits())
	}
	return netip.PrefixFrom(addr, addr.BitLen())
}

func (s *snapshot) endpointsOf(c *instance) map[string]*network.EndpointSettings {
	out := map[string]*network.EndpointSettings{}
	if mode := c.task.spec.NetworkMode; mode != "" {
		out[mode] = &network.EndpointSettings{NetworkID: networkIdentity(mode).id}
	}
	for _, attachment := range c.task.spec.Networks {
		if addr := s.address(c.task, attachment.Network); addr.IsValid() {
			aliases := attachment.Aliases
			if !attachment.OmitsName {
				aliases = append([]string{c.task.Service}, aliases...)
			}
			out[attachment.Network] = &network.EndpointSettings{
				NetworkID:   networkIdentity(attachment.Network).id,
				IPAddress:   cmp.Or(c.task.service.vips[attachment.Network], addr.Addr()),
				IPPrefixLen: addr.Bits(),
				Aliases:     aliases,
			}
		}
	}
	return out
}

func (n *overlay) describe() network.Network {
	out := network.Network{
		ID: n.id, Name: n.name, Created: n.changed, Scope: "swarm", Driver: "overlay", EnableIPv4: true,
		Internal: n.Internal, Labels: n.labels, Options: map[string]string{}, IPAM: network.IPAM{Driver: "default"},
	}
	for _, text := range slices.Compact(slices.Sorted(maps.Values(n.Subnets))) {
		if subnet, err := netip.ParsePrefix(text); err == nil {
			out.IPAM.Config = append(out.IPAM.Config, network.IPAMConfig{Subnet: subnet})
		}
	}
	return out
}

func (r *request) listNetworks() error {
	return sendList(r, r.networks, networkFilters, (*overlay).describe)
}

func (r *request) inspectNetwork() error {
	return sendOne(r, r.networks, "network", func(n *overlay) network.Inspect {
		out := network.Inspect{Network: n.describe(), Containers: map[string]network.EndpointResource{}}
		for _, c := range r.containers {
			if addr := r.address(c.task, n.name); addr.IsValid() && c.isRunning() {
				out.Containers[c.id] = network.EndpointResource{Name: c.name, IPv4Address: addr}
			}
		}
		return out
	})
}
