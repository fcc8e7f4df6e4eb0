package team

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Node is a machine that a global service may run on.
type Node struct {
	Name  string
	Facts *manifest.Facts
}

// Demand is the most that stacks can ask for outside of a rollout.
type Demand struct {
	Tasks, CPU, Memory int64
	// These count what escapes the totals: containers without a size, and schedules whose runs may pile up.
	noCPU, noMemory, overlapping int64
}

func (d Demand) combine(o Demand, f func(a, b int64) int64) Demand {
	return Demand{
		f(d.Tasks, o.Tasks), f(d.CPU, o.CPU), f(d.Memory, o.Memory),
		f(d.noCPU, o.noCPU), f(d.noMemory, o.noMemory), f(d.overlapping, o.overlapping),
	}
}

// Plus returns the sum of two demands.
func (d Demand) Plus(o Demand) Demand { return d.combine(o, add) }

func (d Demand) most(o Demand) Demand {
	return d.combine(o, func(a, b int64) int64 { return max(a, b) })
}

const maxAmount = 1<<63 - 1

// add and times saturate, so that an absurd request cannot wrap around to a small one.
func add(a, b int64) int64 { return a + min(b, maxAmount-a) }

func times(a, n int64) int64 {
	if n > 0 && a > maxAmount/n {
		return maxAmount
	}
	return a * n
}

// Exceeds reports whether a demand is above a quota.
func (d Demand) Exceeds(q manifest.Quota) bool {
	return len(overQuota("", q, Demand{}, Demand{}, d)) > 0
}

// size returns what a container counts for: its reservation, or else its limit.
func size(r *manifest.Resources) (cpu, memory int64) {
	return max(0, int64(cmp.Or(r.ReserveCPU, r.CPU))), max(0, int64(cmp.Or(r.ReserveMemory, r.Memory)))
}

func overlaps(svc *manifest.Service) bool {
	return svc.Schedule != nil && svc.Schedule.Concurrency == manifest.ConcurrencyAllow
}

// matchingNodes counts the allowed nodes that meet a service's constraints.
func (l Limits) matchingNodes(svc *manifest.Service, nodes []Node) (n int) {
	constraints, _ := manifest.ParseConstraints(svc.Placement.Constraints) // validated on rendering
	for _, node := range nodes {
		if svc.Allows(node.Name, node.Facts, constraints) && l.AllowsNode(node.Name, node.Facts) {
			n++
		}
	}
	return n
}

func (l Limits) peakTasks(svc *manifest.Service, nodes []Node) int {
	switch {
	case svc.IsGlobal():
		return l.matchingNodes(svc, nodes)
	case svc.Autoscale != nil:
		_, most := svc.Autoscale.Bounds()
		return most
	case svc.Job(): // without replicas, it can still be run on demand
		return max(1, min(svc.Replicas, cmp.Or(svc.JobLimit.Parallelism, svc.Replicas)))
	}
	return svc.Replicas
}

func (l Limits) demandOf(st *manifest.Stack, nodes []Node) (d Demand) {
	for i := range st.Services {
		svc := &st.Services[i]
		n := int64(l.peakTasks(svc, nodes))
		d.Tasks = add(d.Tasks, n)
		if overlaps(svc) {
			d.overlapping++
		}
		for k := range svc.Containers {
			cpu, memory := size(&svc.Containers[k].Resources)
			d.CPU, d.Memory = add(d.CPU, times(cpu, n)), add(d.Memory, times(memory, n))
			if cpu == 0 {
				d.noCPU += n
			}
			if memory == 0 {
				d.noMemory += n
			}
		}
	}
	return d
}

// Holdings returns the share of the quota that each stack of a source and of its previews holds. An accepted release
// that waits for an approval, a window or a build holds its share already, because it is not checked again.
func (l Limits) Holdings(v *state.View, source string, nodes []Node) map[string]Demand {
	out := map[string]Demand{}
	for name, e := range v.Stacks.All() {
		st := &e.Value
		if Of(st.Source) != Of(source) || st.Removing {
			continue
		}
		var releases []string
		if st.Applied != nil {
			releases = append(releases, st.Applied.Release)
		}
		if st.Wanted.Decision == state.DecisionAccepted && st.Pinned == nil && st.Suspended == nil {
			releases = append(releases, st.Wanted.Release)
		}
		for _, release := range releases {
			if spec, ok := v.Rendered(release); ok {
				out[name] = out[name].most(l.demandOf(&spec, nodes))
			}
		}
	}
	return out
}

// Total sums holdings, without those of one stack.
func Total(holdings map[string]Demand, except string) (sum Demand) {
	for _, name := range state.Keys(holdings) {
		if name != except {
			sum = sum.Plus(holdings[name])
		}
	}
	return sum
}

// overQuota describes each resource of which a stack asks for more than it holds and more than is left.
func overQuota(source string, q manifest.Quota, others, held, asked Demand) (out []string) {
	check := func(resource string, limit, others, held, asked int64, format func(int64) any) {
		if limit > 0 && asked > held && add(others, asked) > limit {
			out = append(out, fmt.Sprintf("source %s would exceed its %s quota: used %v by its other stacks, "+
				"asked %v, limit %v; ask for less, or have the quota raised in the policy source",
				source, resource, format(others), format(asked), format(limit)))
		}
	}
	check("task", int64(q.Tasks), others.Tasks, held.Tasks, asked.Tasks, func(n int64) any { return n })
	check("CPU", int64(q.CPU), others.CPU, held.CPU, asked.CPU, func(n int64) any { return manifest.CPU(n) })
	check("memory", int64(q.Memory), others.Memory, held.Memory, asked.Memory,
		func(n int64) any { return manifest.Bytes(n) })
	return out
}

// CheckQuota returns the quota errors of a source's stacks, by name. Only growth is refused, so a lowered quota blocks
// neither what runs nor a change that asks for no more.
//
// freed names the stacks that are certain to be replaced or removed together with this change. What they give up is
// available to the others.
func (c *Checker) CheckQuota(stacks []*manifest.Stack, freed map[string]bool) map[string][]manifest.Problem {
	q := c.limits.Quota
	if q == (manifest.Quota{}) {
		return nil
	}
	before := c.limits.Holdings(c.v, c.source, c.nodes)
	after, asked := map[string]Demand{}, map[string]Demand{}
	for _, st := range stacks {
		asked[st.Name] = c.limits.demandOf(st, c.nodes)
	}
	for _, name := range state.Keys(before) {
		after[name] = before[name]
		if freed[name] && before[name].most(asked[name]) == before[name] {
			after[name] = asked[name]
		}
	}
	out := map[string][]manifest.Problem{}
	for _, st := range stacks {
		held, wanted := before[st.Name], asked[st.Name]
		r := report{stack: st}
		for _, message := range overQuota(c.tenant, q, Total(after, st.Name), held, wanted) {
			r.add(RuleQuota, "", "", "%s%s", message, c.describePreviews(after, st.Name))
		}
		c.checkUncounted(&r, held, wanted)
		if len(r.problems) > 0 {
			out[st.Name] = r.problems
		} else {
			after[st.Name] = after[st.Name].most(wanted)
		}
	}
	return out
}

// describePreviews names the previews that take a part of the quota, as a suffix.
func (c *Checker) describePreviews(holdings map[string]Demand, except string) string {
	var previews []string
	for _, name := range state.Keys(holdings) {
		e, _ := c.v.Stacks.Get(name)
		if source := e.Value.Source; name != except && source != Of(source) && !slices.Contains(previews, source) {
			previews = append(previews, source)
		}
	}
	if len(previews) == 0 {
		return ""
	}
	return ", or end the previews " + state.ListSome(previews) + ", which count too"
}

// checkUncounted refuses more of what a quota cannot count.
func (c *Checker) checkUncounted(r *report, held, asked Demand) {
	const unsized = "source %s has a %s quota, but %s has no %[2]s reservation or limit; " +
		"set `deploy.resources.reservations.%[4]s`"
	for i := range r.stack.Services {
		svc := &r.stack.Services[i]
		if asked.overlapping > held.overlapping && overlaps(svc) {
			r.add(RuleQuota, svc.Name, svc.Name, "source %s has a quota, but the runs of %s may overlap without "+
				"limit; set `concurrency: forbid`", c.tenant, svc.Name)
		}
		for k := range svc.Containers {
			name := svc.Containers[k].Name
			cpu, memory := size(&svc.Containers[k].Resources)
			if c.limits.Quota.CPU > 0 && asked.noCPU > held.noCPU && cpu == 0 {
				r.add(RuleQuota, svc.Name, name, unsized, c.tenant, "CPU", name, "cpus")
			}
			if c.limits.Quota.Memory > 0 && asked.noMemory > held.noMemory && memory == 0 {
				r.add(RuleQuota, svc.Name, name, unsized, c.tenant, "memory", name, "memory")
			}
		}
	}
}
