package change

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// maxLostNames limits the lost names that a source stores.
const maxLostNames = 50

// LostNames is the filter of the warning about forgotten callers, which no check of a port can see. It returns the
// mentions of names that the revision removes. Earlier ones stay until the name returns or the caller's stack changes.
// It also returns the mentions of names that a network policy puts out of reach.
func (r *Revision) LostNames(in TieInput, earlier []state.LostName) (all []state.LostName) {
	updates := r.findUpdates(in)
	var f *lossFinder
	finder := func() *lossFinder {
		if f == nil {
			f = r.newLossFinder(updates, in.Files)
		}
		return f
	}
	for _, lost := range earlier {
		if lost.IsDenied {
			if finder().isStillDenied(lost, updates) {
				all = append(all, lost)
			}
			continue
		}
		isSettled := r.Rendered(lost.Stack) == nil || in.IsChanged(lost.Stack)
		if !isSettled && !finder().hasName(lost.Network, lost.Name) {
			all = append(all, lost)
		}
	}
	for _, key := range state.Keys(updates) {
		for _, h := range append(updates[key].droppedHoldings(), r.closedAddresses(updates[key])...) {
			if h.Network == "" || finder().holders[h] != "" {
				continue
			}
			isSkipped := func(lost state.LostName) bool { return slices.Contains(all, lost) || f.isOfOtherSource(lost) }
			all = append(all, slices.DeleteFunc(f.findCallers(updates[key], h), isSkipped)...)
		}
	}
	if r.mayDeny(updates) {
		for _, d := range finder().findDenials(updates) {
			if len(all) < maxLostNames && !slices.Contains(all, d.LostName) {
				all = append(all, d.LostName)
			}
		}
	}
	return all[:min(len(all), maxLostNames)]
}

func (f *lossFinder) hasName(network, name string) bool {
	if host, port, isAddress := strings.Cut(name, ":"); isAddress {
		return slices.ContainsFunc(f.all, func(user data.User) bool {
			return slices.Contains(Names(user.Spec, network), host) && setsPort(user.Spec, port)
		})
	}
	return f.holders[Holding{KindName, network, name}] != "" || f.holders[Holding{KindFrontend, network, name}] != ""
}

// findUpdates compares the applied releases with the revision, in the stacks that it may change.
func (r *Revision) findUpdates(in TieInput) map[string]Update {
	updates := map[string]Update{}
	addApplied := func(stack string, applied *state.Release) {
		for _, service := range applied.Names() {
			old := r.View.FindSpec(applied.Services[service])
			updates[state.ServiceKey(stack, service)] = Update{Stack: stack, Service: service, Old: old}
		}
	}
	for _, name := range in.Removed {
		if applied := r.applied(name); applied != nil {
			addApplied(name, applied)
		}
	}
	for i := range r.Bundle.Stacks {
		next := &r.Bundle.Stacks[i]
		e := r.View.Stacks.Ref(next.Name)
		if r.Unchanged[next.Name] || e != nil && e.Value.Source != r.Source {
			continue
		}
		if applied := r.applied(next.Name); applied != nil && !next.PruneOff {
			addApplied(next.Name, applied)
		}
		for k := range next.Services {
			spec := &next.Services[k]
			key := state.ServiceKey(next.Name, spec.Name)
			updates[key] = Update{Stack: next.Name, Service: spec.Name, Old: updates[key].Old, Next: spec}
		}
	}
	return updates
}
