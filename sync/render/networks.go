package render

import (
	"slices"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps a stack from joining a network of another one without the protection that the network declares.

// HostBindingOrigin is the key of [manifest.Stack.Origins] that marks a network whose ports have a default address.
func HostBindingOrigin(network string) string { return "networks." + network + ".hostBinding" }

// IsolationOrigin is the key of [manifest.Stack.Origins] that marks a network whose tasks must not reach each other.
func IsolationOrigin(network string) string { return "networks." + network + ".isolation" }

// checkJoinedNetworks fails the stacks that would lose such a protection.
func checkJoinedNetworks(b *manifest.Bundle) (problems []manifest.Problem) {
	for i := range b.Stacks {
		owner := &b.Stacks[i]
		for _, n := range owner.Networks {
			_, isBound := owner.Origins[HostBindingOrigin(n.Key)]
			_, isIsolated := owner.Origins[IsolationOrigin(n.Key)]
			if !isBound && !isIsolated {
				continue
			}
			for k := range b.Stacks {
				guest := &b.Stacks[k]
				isApart := guest.Machine() != "" && owner.Machine() != "" && guest.Machine() != owner.Machine()
				if k != i && !isApart {
					problems = append(problems, checkGuest(guest, owner, n)...)
				}
			}
		}
	}
	if len(problems) > 0 {
		b.Stacks = slices.DeleteFunc(slices.Clone(b.Stacks), func(s manifest.Stack) bool {
			return slices.ContainsFunc(problems, func(p manifest.Problem) bool { return p.Stack == s.Name })
		})
	}
	return problems
}

// checkGuest returns the errors of a stack's services on a network that owner protects.
func checkGuest(guest, owner *manifest.Stack, n manifest.Network) (problems []manifest.Problem) {
	_, isIsolated := owner.Origins[IsolationOrigin(n.Key)]
	hasOwnBinding := slices.ContainsFunc(guest.Networks, func(own manifest.Network) bool {
		_, isBound := guest.Origins[HostBindingOrigin(own.Key)]
		return isBound && own.Name == n.Name
	})
	for i := range guest.Services {
		s := &guest.Services[i]
		isAttached := slices.ContainsFunc(s.Networks, func(a manifest.Attachment) bool { return a.Network == n.Name })
		isOpen := slices.ContainsFunc(s.Ports, func(p manifest.Port) bool { return p.HostIP == "" })
		switch {
		case isAttached && isIsolated:
			problems = append(problems, problemAt(manifest.Error, "key-refused", guest.Name, guest.Origin(s.Name+".networks"),
				"%s joins network %s, whose enable_icc: false in stack %s is not supported with several tasks; "+
					"use another network, or replace the option with x-gitops allow", s.Name, n.Name, owner.Name))
		case isOpen && !hasOwnBinding && gatewayNetwork(guest, s) == n.Name:
			problems = append(problems, problemAt(manifest.Error, "key-refused", guest.Name, guest.Origin(s.Name+".ports"),
				"host_binding_ipv4 of network %s applies only in stack %s; put the address into each port of %s",
				n.Name, owner.Name, s.Name))
		}
	}
	return problems
}

// gatewayNetwork returns the network through which a service's ports are published, or "".
func gatewayNetwork(stack *manifest.Stack, s *manifest.Service) string {
	for _, at := range s.Networks {
		hasNoGateway := func(n manifest.Network) bool { return n.Name == at.Network && (n.Internal || n.Macvlan != nil) }
		if !slices.ContainsFunc(stack.Networks, hasNoGateway) {
			return at.Network
		}
	}
	return ""
}
