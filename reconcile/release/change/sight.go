package change

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file applies [manifest.CanSee] to services and to what they hold.

// Sight has the names of the networks that span machines, as from [state.View.OverlayNetworks].
type Sight map[string]bool

// SightOf is [state.View.OverlayNetworks] for stacks that are not applied yet.
func SightOf(stacks []*manifest.Stack) Sight { return state.OverlaysOf(stacks) }

// Sight returns the networks that span machines once the revision is deployed.
func (r *Revision) Sight() Sight {
	if r.sight == nil {
		var stacks []*manifest.Stack
		for _, user := range r.ServicesInGit() {
			stacks = append(stacks, user.Declarations)
		}
		r.sight = SightOf(slices.Compact(stacks))
	}
	return r.sight
}

// CanSeeOn reports whether two services would see each other on a network. Without a network, it answers for published
// ports and the Docker socket.
func (s Sight) CanSeeOn(a, b *manifest.Service, network string) bool {
	return manifest.CanSee(a.Machine(), b.Machine(), s[network])
}

// CanCall reports whether two services share a network on which they see each other.
func (s Sight) CanCall(a, b *manifest.Service) bool {
	return slices.ContainsFunc(a.Networks, func(at manifest.Attachment) bool {
		return isAttached(b, at.Network) && s.CanSeeOn(a, b, at.Network)
	})
}

// CanPass reports whether a holding of one service can have the same clients when another service has it. A route
// belongs to the whole cluster.
func (s Sight) CanPass(h Holding, from, to *manifest.Service) bool {
	return h.Kind == KindRoute || s.CanSeeOn(from, to, h.Network)
}

// MayShareMachine reports whether two services may compete for the ports, devices and data of a machine.
func MayShareMachine(a, b *manifest.Service) bool { return Sight(nil).CanSeeOn(a, b, "") }

// competeForAddresses reports whether two services on a network need different addresses. Those of a macvlan network
// are on a wire that the machines may share.
func competeForAddresses(v *state.View, a, b *manifest.Service, network string) bool {
	e, _ := v.Networks.Get(network)
	return MayShareMachine(a, b) || e.Value.Macvlan != nil || Sight(v.OverlayNetworks()).CanSeeOn(a, b, network)
}
