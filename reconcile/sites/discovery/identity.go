package discovery

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file gives each site its ID. One URL is one site, so that its last good answer follows it to another service.
// Only a port or host that is repeated on separate nodes is a site on each.

// id identifies a site across renames and moves of its service.
func (t *Target) id(source string) string {
	return manifest.Hash([]any{source, t.Kind, t.URL, t.Status, t.Text})[:16]
}

// repeatedID identifies a site whose URL another service had first, on another node.
func (t *Target) repeatedID(source string) string {
	return manifest.Hash([]any{source, t.Kind, t.URL, t.Status, t.Text, t.Service})[:16]
}

// IDAmong returns the ID that the site has among some sites.
func IDAmong[T any](sites map[string]*T, t *Target, source string) string {
	if id := t.repeatedID(source); sites[id] != nil {
		return id
	}
	return t.id(source)
}

// TrialID identifies the request for a site at a task that gets no clients yet.
func TrialID(id, task string) string { return id + "@" + task }

// Receiver returns the key of the service that gets the request.
func (t *Target) Receiver() string { return cmp.Or(t.Proxy, t.Service) }

// identify adds the sites of a source to the catalog.
//
//inplace:ok the catalog takes the targets over
func (c *Catalog) identify(v *state.View, name string, all []Target) {
	// A service that has no node yet comes last, because it is separate from none.
	slices.SortStableFunc(all, func(a, b Target) int {
		return count(len(c.nodes[a.Service]) == 0) - count(len(c.nodes[b.Service]) == 0)
	})
	byURL := map[string][]*Target{}
	for i := range all {
		t := &all[i]
		id := t.id(name)
		at := slices.IndexFunc(byURL[id], func(first *Target) bool { return !c.areSeparate(v, first, t) })
		if at < 0 {
			byURL[id] = append(byURL[id], t)
		} else if c.isCloserToClients(t, byURL[id][at]) {
			byURL[id][at] = t
		}
	}
	for _, id := range state.Keys(byURL) {
		repeats := byURL[id]
		hasRecord := func(t *Target, id string) bool {
			return v.Records.Has(state.Sites.Key(lookup.StackName(t.Service) + "/" + id))
		}
		first := slices.IndexFunc(repeats, func(t *Target) bool { return hasRecord(t, id) && !hasRecord(t, t.repeatedID(name)) })
		if first < 0 {
			first = slices.IndexFunc(repeats, func(t *Target) bool { return !hasRecord(t, t.repeatedID(name)) })
		}
		for i, t := range repeats {
			if i == first {
				c.sites[id] = t
			} else {
				c.sites[t.repeatedID(name)] = t
			}
		}
	}
}

// areSeparate reports whether two targets with one URL are sites of different nodes. They are one site if the ingress
// or one proxy serves both, if one leads to the other, or if one takes over from the other.
func (c *Catalog) areSeparate(v *state.View, a, b *Target) bool {
	first, second := lookup.StackName(a.Service), lookup.StackName(b.Service)
	hasOneEntrance := a.Route != nil || b.Route != nil || a.Receiver() == b.Receiver()
	isChain := a.Service == b.Proxy || b.Service == a.Proxy
	isApart := len(c.nodes[a.Service]) > 0 && len(c.nodes[b.Service]) > 0 && !Overlap(c.nodes[a.Service], c.nodes[b.Service])
	return isApart && !hasOneEntrance && !isChain && !TakesFrom(v, first, second) && !TakesFrom(v, second, first)
}

// isCloserToClients reports whether a target replaces an earlier one of the same site: that is the service's own nginx
// behind another proxy, or a proxy on another node.
func (c *Catalog) isCloserToClients(t, first *Target) bool {
	isLocal := func(t *Target) bool { return Overlap(c.nodes[t.Proxy], c.nodes[t.Service]) }
	return t.Proxy != "" && (first.Proxy == "" || t.Service == first.Service && isLocal(t) && !isLocal(first))
}

// TakesFrom reports whether a stack takes something over from another one.
func TakesFrom(v *state.View, taker, giver string) bool {
	return slices.Contains(lookup.Ties(lookup.Stack(v, taker)).Takes, giver)
}

// Overlap reports whether two lists have a node in common.
func Overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(node string) bool { return slices.Contains(b, node) })
}
