package sites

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
func (t *target) id(source string) string {
	return manifest.Hash([]any{source, t.kind, t.url, t.status, t.Text})[:16]
}

// repeatedID identifies a site whose URL another service had first, on another node.
func (t *target) repeatedID(source string) string {
	return manifest.Hash([]any{source, t.kind, t.url, t.status, t.Text, t.service})[:16]
}

// idAmong returns the ID that the site has among some sites.
func idAmong[T any](sites map[string]*T, t *target, source string) string {
	if id := t.repeatedID(source); sites[id] != nil {
		return id
	}
	return t.id(source)
}

func (t *target) receiver() string { return cmp.Or(t.proxy, t.service) }

// identify adds the sites of a source to the catalog.
func (c *catalog) identify(v *state.View, name string, all []target) {
	// A service that has no node yet comes last, because it is separate from none.
	slices.SortStableFunc(all, func(a, b target) int {
		return count(len(c.nodes[a.service]) == 0) - count(len(c.nodes[b.service]) == 0)
	})
	byURL := map[string][]*target{}
	for i := range all {
		t := &all[i]
		id := t.id(name)
		at := slices.IndexFunc(byURL[id], func(first *target) bool { return !c.areSeparate(v, first, t) })
		if at < 0 {
			byURL[id] = append(byURL[id], t)
		} else if c.isCloserToClients(t, byURL[id][at]) {
			byURL[id][at] = t
		}
	}
	for _, id := range state.Keys(byURL) {
		repeats := byURL[id]
		hasRecord := func(t *target, id string) bool {
			return v.Records.Has(state.Sites.Key(lookup.StackName(t.service) + "/" + id))
		}
		first := slices.IndexFunc(repeats, func(t *target) bool { return hasRecord(t, id) && !hasRecord(t, t.repeatedID(name)) })
		if first < 0 {
			first = slices.IndexFunc(repeats, func(t *target) bool { return !hasRecord(t, t.repeatedID(name)) })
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
func (c *catalog) areSeparate(v *state.View, a, b *target) bool {
	first, second := lookup.StackName(a.service), lookup.StackName(b.service)
	hasOneEntrance := a.route != nil || b.route != nil || a.receiver() == b.receiver()
	isChain := a.service == b.proxy || b.service == a.proxy
	isApart := len(c.nodes[a.service]) > 0 && len(c.nodes[b.service]) > 0 && !overlap(c.nodes[a.service], c.nodes[b.service])
	return isApart && !hasOneEntrance && !isChain && !takesFrom(v, first, second) && !takesFrom(v, second, first)
}

// isCloserToClients reports whether a target replaces an earlier one of the same site: that is the service's own nginx
// behind another proxy, or a proxy on another node.
func (c *catalog) isCloserToClients(t, first *target) bool {
	isLocal := func(t *target) bool { return overlap(c.nodes[t.proxy], c.nodes[t.service]) }
	return t.proxy != "" && (first.proxy == "" || t.service == first.service && isLocal(t) && !isLocal(first))
}

func overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(node string) bool { return slices.Contains(b, node) })
}
