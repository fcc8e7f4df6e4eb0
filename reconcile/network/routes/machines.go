package routes

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/network/address"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file fits cluster-wide routes around the stacks that are listed for a node.

// machinePort is a TCP port on the node with a name.
type machinePort struct {
	machine string
	port    uint16
}

// SkippedNodes returns the nodes that serve no public route, because a stack that is listed for them publishes a port
// that the ingress needs. It maps each node's name to that stack.
func SkippedNodes(v *state.View) map[string]string {
	c := newClaims(SettingsOf(v).Value)
	for name, e := range v.Stacks.All() {
		if release := v.AppliedRelease(&e.Value); release == nil || release.Stack.Machine() == "" {
			continue
		}
		for key, service := range v.Services.Below(name + "/") {
			target := v.ServiceSpec(service.Value.Target)
			c.addListedPorts(name, target.Machine(), target, nil)
			for _, t := range v.TasksOf(key) {
				if t.Value.Ended.IsZero() {
					c.addListedPorts(name, endpoints.MachineOf(v, &t.Value), v.ServiceSpec(t.Value.Spec), nil)
				}
			}
		}
	}
	if len(c.listed) == 0 {
		return nil
	}
	for _, key := range new(Index).Services(v) {
		service, _ := v.Services.Get(key)
		for _, r := range slices.Concat(v.ServiceSpec(service.Value.Target).Routes, v.ServiceSpec(service.Value.Former).Routes) {
			for _, port := range c.settings.Ports(&r) {
				c.routed[port] = key
			}
		}
	}
	skipped := map[string]string{}
	for _, n := range v.Nodes.All() {
		if stack := c.holderOn(n.Value.Name, c); stack != "" {
			skipped[n.Value.Name] = stack
		}
	}
	return skipped
}

// addListedPorts records the ports of the ingress that a service publishes on its machine. If kept is not nil, it skips
// those that kept lacks.
func (c *Claims) addListedPorts(stack, machine string, s *manifest.Service, kept *Claims) {
	for _, p := range s.Ports {
		at := machinePort{machine, p.Published}
		isOfIngress := p.Proto() == "tcp" && (at.port == c.settings.HTTPPort || at.port == c.settings.HTTPSPort)
		if machine != "" && isOfIngress && (kept == nil || kept.listed[at] != "") {
			c.listed[at] = stack
		}
	}
}

// holderOn returns a listed stack that publishes a port that the ingress needs on a node, or "". It combines the claims
// with more.
func (c *Claims) holderOn(machine string, more *Claims) (stack string) {
	for _, port := range []uint16{c.settings.HTTPPort, c.settings.HTTPSPort} {
		if isNeeded := cmp.Or(c.settings.UIHost, c.routed[port], more.routed[port]) != ""; isNeeded {
			at := machinePort{machine, port}
			stack = cmp.Or(stack, c.listed[at], more.listed[at])
		}
	}
	return stack
}

// lastHolder returns one of the listed stacks if they leave the ingress no node, and otherwise "".
func (c *Claims) lastHolder(more *Claims) (stack string) {
	for id, n := range c.view.Nodes.All() {
		if n.Value.Restricted || c.view.IsSecondary(id) {
			continue
		}
		if stack = c.holderOn(n.Value.Name, more); stack == "" {
			return ""
		}
	}
	return stack
}

// isOnRepeatedSubnet reports whether the first network of a listed service has addresses that other nodes cannot reach.
func (c *Claims) isOnRepeatedSubnet(s *manifest.Service) bool {
	if s.Machine() == "" || len(s.Networks) == 0 {
		return false
	}
	for id, n := range c.view.Nodes.All() {
		if n.Value.Name == s.Machine() {
			return isRepeated(c.view, s.Networks[0].Network, id)
		}
	}
	return false
}

// HasRepeatedAddress reports whether only the proxy of its own node can reach a listed task, because its address may
// mean something else on other nodes.
func HasRepeatedAddress(v *state.View, t endpoints.Task) bool {
	return t.Machine != "" && isRepeated(v, routedNetwork(v, t), t.Node)
}

func isRepeated(v *state.View, network, node string) bool {
	n := v.Networks.Ref(network)
	return n != nil && address.IsRepeated(address.Networks(v), network, n.Value, node)
}
