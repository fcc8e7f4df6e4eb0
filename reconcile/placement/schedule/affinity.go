package schedule

import (
	"fmt"
	"slices"
)

// neighbor is another service, with the nodes that ran its tasks when a request was made.
type neighbor struct {
	service string
	on      set
}

// neighbors looks up services of a stack.
func (b *Board) neighbors(stack string, names []string, claimed map[string][]string) []neighbor {
	var out []neighbor
	for _, name := range names {
		other := neighbor{name, b.newSet()}
		for _, s := range b.services[stack+"/"+name] {
			other.on.add(int(s.node))
		}
		for _, id := range claimed[name] {
			if i, ok := b.at[id]; ok {
				other.on.add(i)
			}
		}
		out = append(out, other)
	}
	return out
}

// findNeighbor returns the first service that runs on the node, or that does not, as isThere selects. It may be "".
func findNeighbor(list []neighbor, n *node, isThere bool) string {
	if i := slices.IndexFunc(list, func(o neighbor) bool { return o.on.has(n.index) == isThere }); i >= 0 {
		return list[i].service
	}
	return ""
}

var (
	affinityFilter = filter{"affinity", func(d *demand) bool { return len(d.near) > 0 },
		func(d *demand, n *node) bool { return findNeighbor(d.near, n, false) != "" },
		func(d *demand, n *node) string {
			return fmt.Sprintf("needs a task of %s, which %s does not run", findNeighbor(d.near, n, false), n.name())
		}}
	antiAffinityFilter = filter{"antiAffinity", func(d *demand) bool { return len(d.apart) > 0 },
		func(d *demand, n *node) bool { return findNeighbor(d.apart, n, true) != "" },
		func(d *demand, n *node) string {
			return fmt.Sprintf("avoids %s, which is on %s", findNeighbor(d.apart, n, true), n.name())
		}}
)

// Runs reports whether a service, given as stack/service, has a task on the node, and whether it has one on another
// node that is not gone. Stopping tasks do not count.
func (b *Board) Runs(service, node string) (isThere, isElsewhere bool) {
	for _, s := range b.services[service] {
		n := &b.nodes[s.node]
		isThere = isThere || n.ID == node
		isElsewhere = isElsewhere || n.ID != node && n.Availability != Gone
	}
	return isThere, isElsewhere
}
