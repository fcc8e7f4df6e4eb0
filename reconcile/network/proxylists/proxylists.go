// Package proxylists finds the lists of trusted proxies that were written for the addresses of other containers, and
// miss those of tasks. A program then takes its proxy for the client, and an allow list of private ranges admits everyone.
package proxylists

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// containerRanges are those of Docker, and of Swarm and Kubernetes.
var containerRanges = []netip.Prefix{netip.MustParsePrefix("172.16.0.0/12"), netip.MustParsePrefix("10.0.0.0/8")}

// Sizes of ranges, in prefix bits.
const (
	narrowestContainerRange = 16 // a narrower entry usually names a LAN or one proxy
	widestAdvice            = 15 // a wider range of the pool has many hosts that are no tasks
)

// ExpectsContainers reports whether a list trusts containers by a range that is none of the declared subnets.
func ExpectsContainers(entries, declared []netip.Prefix) bool {
	return slices.ContainsFunc(entries, func(p netip.Prefix) bool {
		isWide := p.Bits() <= narrowestContainerRange
		return isWide && slices.ContainsFunc(containerRanges, p.Overlaps) && !slices.ContainsFunc(declared, p.Overlaps)
	})
}

// Covered returns the [state.ProxyList.Covered] of a list.
func Covered(v *state.View, entries []netip.Prefix) (covered []string) {
	ranges := poolOf(v)
	for _, block := range blocksOf(v) {
		if !isWithin(block, ranges) {
			ranges = append(ranges, block)
		}
	}
	for _, own := range ranges {
		if isWithin(own, entries) {
			covered = append(covered, own.String())
			continue
		}
		for _, p := range entries {
			if own.Overlaps(p) && !p.IsSingleIP() && len(covered) < maxCovered {
				covered = append(covered, p.String())
			}
		}
	}
	return covered
}

// maxCovered limits the parts of ranges that are stored for a list.
const maxCovered = 64

// Missing returns the ranges that a list needs in order to trust the tasks of all nodes. It prefers a range of the pool,
// which also has the next nodes.
func Missing(v *state.View, list state.ProxyList) (missing []string) {
	covered, pool := ParseRanges(list.Covered...), poolOf(v)
	for _, block := range blocksOf(v) {
		if isWithin(block, covered) {
			continue
		}
		if i := slices.IndexFunc(pool, block.Overlaps); i >= 0 && pool[i].Bits() >= widestAdvice {
			block = pool[i]
		}
		missing = append(missing, block.String())
	}
	slices.Sort(missing)
	return slices.Compact(missing)
}

// Explain returns the message about some lists of a stack that each miss a node.
func Explain(v *state.View, stack string, lists []state.ProxyList) string {
	var settings, missing []string
	for _, list := range lists {
		settings = append(settings, fmt.Sprintf("the %s of %s", list.Setting, state.ServiceKey(stack, list.Service)))
		missing = append(missing, Missing(v, list)...)
	}
	slices.Sort(missing)
	return fmt.Sprintf("a list of trusted proxies misses the addresses of tasks, so every client of a proxy would count "+
		"as private: add %s to %s", strings.Join(slices.Compact(missing), ", "), state.ListSome(settings))
}

// ParseRanges leaves out what is no CIDR.
func ParseRanges(texts ...string) (ranges []netip.Prefix) {
	for _, text := range texts {
		if p, err := netip.ParsePrefix(text); err == nil {
			ranges = append(ranges, p.Masked())
		}
	}
	return ranges
}

func poolOf(v *state.View) []netip.Prefix {
	cluster, _ := v.Clusters.Get("cluster")
	return ParseRanges(cluster.Value.Pool...)
}

func blocksOf(v *state.View) (blocks []netip.Prefix) {
	for _, n := range v.Nodes.All() {
		blocks = append(blocks, ParseRanges(n.Value.Block)...)
	}
	return blocks
}

func isWithin(inner netip.Prefix, ranges []netip.Prefix) bool {
	return slices.ContainsFunc(ranges, func(p netip.Prefix) bool { return p.Bits() <= inner.Bits() && p.Overlaps(inner) })
}
