package kubernetes

import "github.com/gitopsd/gitopsd/sync/internal/extension"

// A rule gives a route for each host, match and workload, so a small file can describe millions. This file refuses
// them before they are built.

// routeCount counts the routes of a stack.
type routeCount struct {
	total     int
	isRefused bool
}

// reserveRoutes reports whether the stack has room for more routes. After its first refusal, it has none.
func (c *converter) reserveRoutes(at node, count int) bool {
	c.routeCount.total += count
	if c.routeCount.total > extension.MaxStackRoutes {
		c.refuseRoutes(at, "the stack", extension.TooManyStackRoutes)
	}
	return !c.routeCount.isRefused
}

func (c *converter) refuseRoutes(at node, owner, excess string) {
	if !c.routeCount.isRefused {
		at.whole().refuse("gives %s %s", owner, excess)
	}
	c.routeCount.isRefused = true
}

// countWorkloads returns how many routes a split has.
func countWorkloads(destinations []destination) (count int) {
	for _, d := range destinations {
		count += len(d.workloads)
	}
	return max(1, count)
}

// countBackends is [countWorkloads] for the backendRefs of a rule.
func (c *converter) countBackends(backends []node) (count int) {
	for _, n := range backends {
		count++
		if s := c.services[n.obj.ref("", n.get("name").str())]; s != nil {
			count += max(0, len(s.backends)-1)
		}
	}
	return count
}
