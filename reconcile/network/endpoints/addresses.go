package endpoints

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file says which service a virtual IP leads to. While a name changes hands, two services have its address.

// Aliases returns the additional names that a spec declares on a network.
func Aliases(spec *manifest.Service, network string) []string { return change.Aliases(spec, network) }

// addFormer adds what the service still holds from an earlier spec.
func (s *Service) addFormer(v *state.View) {
	stack := v.Stacks.Ref(lookup.StackName(s.Key))
	if s.Former == "" || s.Manifest == nil || stack == nil {
		return
	}
	s.former = change.FormerOf(&stack.Value, v.FindSpec(s.Former), s.Manifest)
	merged := *s.Manifest
	merged.Routes = slices.Concat(merged.Routes, s.former.Routes)
	merged.Networks = slices.Clone(merged.Networks)
	for i := range merged.Networks {
		at := &merged.Networks[i]
		for _, alias := range s.former.Aliases {
			if alias.Network == at.Network {
				at.Aliases = append(slices.Clip(at.Aliases), alias.Value)
			}
		}
	}
	s.Manifest = &merged
}

// addresses returns all virtual IPs of the service, the main ones first.
func (s Service) addresses() (all []state.ClusterIP) {
	_, name, _ := strings.Cut(s.Key, "/")
	for _, network := range state.Keys(s.VIPs) {
		all = append(all, state.ClusterIP{Name: name, Network: network, Addr: s.VIPs[network]})
	}
	return append(all, s.NamedVIPs...)
}

// VirtualIPs returns the addresses that lead to the service on a network, or on all if network is empty. Only for a
// result of [Services] does it leave out those that lead to another holder.
func (s Service) VirtualIPs(network string) (all []string) {
	for _, ip := range s.addresses() {
		isOnNetwork := network == "" || ip.Network == network
		if isOnNetwork && !slices.Contains(s.yielded, ip.Addr) && !slices.Contains(all, ip.Addr) {
			all = append(all, ip.Addr)
		}
	}
	return all
}

// shareAddresses leaves each address to the holder that suits clients best.
func shareAddresses(v *state.View, services []Service) {
	type holder struct {
		service *Service
		ip      state.ClusterIP
	}
	holders := make(map[string]holder, len(services))
	for i := range services {
		s := &services[i]
		for _, ip := range s.addresses() {
			winner, isShared := holders[ip.Addr]
			loser := holder{s, ip}
			if !isShared || winner.service != s && s.claimOn(v, ip) > winner.service.claimOn(v, winner.ip) {
				winner, loser = loser, winner
			}
			holders[ip.Addr] = winner
			if isShared && loser.service != winner.service {
				loser.service.yielded = append(loser.service.yielded, ip.Addr)
			}
		}
	}
}

// claimOn ranks the holders of an address: one that listens comes first, then the one that keeps the name. A successor
// counts as listening only once it has been ready, so that one that crashes gets no connection.
func (s Service) claimOn(v *state.View, ip state.ClusterIP) int {
	const keepsName, isReady, listens = 1, 2, 4
	claim := 0
	isFormer := slices.Contains(s.former.Aliases, change.Holding{Kind: change.KindName, Network: ip.Network, Value: ip.Name})
	if !isFormer && !s.isLeaving(v) && slices.Contains(change.Names(s.Manifest, ip.Network), ip.Name) {
		claim |= keepsName
	}
	for _, t := range Ready(s.Tasks) {
		if !t.Addr(ip.Network).IsValid() {
			continue
		}
		claim |= isReady
		if !t.listensNowhere && !t.Done.IsZero() {
			claim |= listens
		}
	}
	return claim
}
