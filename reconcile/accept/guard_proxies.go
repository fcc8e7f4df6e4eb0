package accept

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/network/proxylists"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file holds a stack whose trusted proxies miss the addresses of tasks, unless its deployed version does too.

// Limits of what a stack stores.
const (
	maxProxyLists   = 64
	maxSettingChars = 200
)

// checkTrustedProxies holds each such stack.
func (a *acceptance) checkTrustedProxies() (holds []hold) {
	for _, next := range a.changedStacks() {
		if _, unapproved := a.findProxyLists(next); len(unapproved) > 0 {
			why := plan.Reasonf(catalog.NetworkTrustedProxies, "%s", proxylists.Explain(a.v, next.Name, unapproved))
			holds = append(holds, hold{why: why, stacks: []string{next.Name}, isAboutInputs: true})
		}
	}
	return holds
}

// recordsProxyLists reports whether all nodes can read [state.Stack.ProxyLists].
func (a *acceptance) recordsProxyLists() bool {
	return cmp.Or(a.in.Format, state.Format) >= state.ProxiesFormat
}

// findProxyLists returns what a stack records once it is accepted, and the lists for which it needs an approval first.
func (a *acceptance) findProxyLists(next *manifest.Stack) (all, unapproved []state.ProxyList) {
	for _, user := range data.UsersOf(next) {
		for _, list := range a.readProxyLists(user, next) {
			wasApproved, wasMissing := a.recallProxyList(user, list.Setting)
			isNewMiss := !wasApproved && !wasMissing && a.missesNode(list) && !a.wasAccepted(next)
			if isNewMiss {
				unapproved = append(unapproved, list)
			}
			list.IsApproved = wasApproved || isNewMiss
			all = append(all, list)
		}
	}
	for _, old := range lookup.Stack(a.v, next.Name).ProxyLists {
		if old.IsApproved && !slices.ContainsFunc(all, isSetting(old.Service, old.Setting)) {
			all = append(all, old)
		}
	}
	return all[:min(len(all), maxProxyLists)], unapproved
}

// recallProxyList reports whether a service's list was approved earlier, and whether it already misses a node.
func (a *acceptance) recallProxyList(user data.User, setting string) (wasApproved, wasMissing bool) {
	deployed := a.revision.Predecessors(user)
	for _, old := range append([]data.User{user}, deployed...) {
		recorded := lookup.Stack(a.v, old.Stack).ProxyLists
		if i := slices.IndexFunc(recorded, isSetting(old.Spec.Name, setting)); i >= 0 {
			return recorded[i].IsApproved, a.missesNode(recorded[i])
		}
	}
	for _, old := range deployed { // an earlier release has recorded nothing
		lists := a.readProxyLists(old, user.Declarations)
		if i := slices.IndexFunc(lists, isSetting(old.Spec.Name, setting)); i >= 0 {
			return false, a.missesNode(lists[i])
		}
	}
	return false, false
}

func isSetting(service, setting string) func(state.ProxyList) bool {
	return func(list state.ProxyList) bool { return list.Service == service && list.Setting == setting }
}

func (a *acceptance) missesNode(list state.ProxyList) bool {
	return len(proxylists.Missing(a.v, list)) > 0
}

// readProxyLists returns the lists of a service that depend on the nodes' addresses. It can read a secret only if the
// rendered stack has the same value.
func (a *acceptance) readProxyLists(user data.User, rendered *manifest.Stack) (lists []state.ProxyList) {
	bySetting := proxylists.Read(user.Spec, a.in.MountedFiles, func(use manifest.SecretUse) []byte {
		isSame := func(s manifest.Secret) bool { return s.Name == use.Secret && s.Ref == use.Ref }
		if slices.ContainsFunc(rendered.Secrets, isSame) {
			return rendered.SecretValues[use.Secret]
		}
		return nil
	})
	if len(bySetting) == 0 {
		return nil
	}
	declared, usesBlocks := a.findClientSubnets(user)
	for _, setting := range state.Keys(bySetting) {
		if entries := bySetting[setting]; usesBlocks && proxylists.ExpectsContainers(entries, declared) {
			lists = append(lists, state.ProxyList{
				Service: user.Spec.Name, Setting: fmt.Sprintf("%.*s", maxSettingChars, setting),
				Covered: proxylists.Covered(a.v, entries),
			})
		}
	}
	return lists
}

// findClientSubnets returns the declared subnets from which tasks can call a service, and whether others can call it
// from the blocks of nodes. A service on the host's network may be called from any.
func (a *acceptance) findClientSubnets(user data.User) (declared []netip.Prefix, usesBlocks bool) {
	subnets := map[string]string{} // by network
	for name, e := range a.v.Networks.All() {
		subnets[name] = e.Value.Subnet
	}
	declare := func(stack *manifest.Stack) {
		for _, n := range stack.Networks {
			if !n.External {
				subnets[n.Name] = n.Subnet
			}
		}
	}
	for i := range a.in.Bundle.Stacks {
		declare(&a.in.Bundle.Stacks[i])
	}
	declare(user.Declarations)
	networks := networksOf(user.Spec)
	if user.Spec.NetworkMode == "host" {
		networks = state.Keys(subnets)
		usesBlocks = true
	}
	for _, name := range networks {
		declared = append(declared, proxylists.ParseRanges(subnets[name])...)
		usesBlocks = usesBlocks || subnets[name] == ""
	}
	return declared, usesBlocks
}
