package schedule

import (
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Place finds the best node for a task. It reserves nothing; the caller does that with Take.
func (b *Board) Place(a Ask) Placement {
	b.adjustTasks(a.Service, a.Instead, -1)
	b.adjustHandovers(&a, -1)
	a.skipsSecondary = b.hasSecondary && a.Node == "" && a.Home == "" && a.isPlain()
	q := b.openQuery(&a)
	out := b.place(q, &a)
	if out.Refusal != "" && a.skipsSecondary {
		a.skipsSecondary = false
		q = b.openQuery(&a)
		out = b.place(q, &a)
	}
	if out.Refusal != "" && a.MayOvercommit && b.hasOneNodeFor(&q.demand, &a) {
		a.overcommits = true
		q = b.openQuery(&a)
		out = b.place(q, &a)
	}
	if out.Refusal != "" {
		hint := b.surgeHint(q, &a)
		out.Refusal, out.Crowded = out.Refusal+hint, hint != ""
	}
	b.adjustHandovers(&a, 1)
	b.adjustTasks(a.Service, a.Instead, 1)
	return out
}

func (b *Board) place(q *query, a *Ask) Placement {
	switch why := b.overQuota(q); {
	case why != "":
		return Placement{Refusal: why, OverQuota: true}
	case len(b.nodes) == 0:
		return Placement{Refusal: "the cluster has no nodes"}
	case a.Node != "":
		return b.placeOn(q.remainder(a, a.Node), a.Node)
	case a.Home != "":
		return b.placeWithData(q.remainder(a, a.Home), a.Home)
	}
	return b.best(q)
}

// remainder returns a query for one node, without the reservations that the task takes over there.
func (q *query) remainder(a *Ask, node string) *query {
	at := slices.IndexFunc(a.Instead, func(h Held) bool { return h.Node == node && !h.Leaving })
	if !a.ReusesRoom || at < 0 {
		return q
	}
	rest := &query{demand: q.demand}
	cpu, memory, generic := reservations(a.Instead[at].Spec)
	if rest.cpu <= cpu {
		rest.cpu = 0
	}
	if rest.memory <= memory {
		rest.memory = 0
	}
	rest.generic = slices.DeleteFunc(slices.Clone(rest.generic), func(need amount) bool {
		return slices.ContainsFunc(generic, func(had amount) bool { return had.kind == need.kind && need.n <= had.n })
	})
	return rest
}

// adjustTask removes a task for the duration of a request (by is -1) or restores it (by is 1).
func (b *Board) adjustTask(service string, h Held, by int32) {
	if !h.Leaving {
		b.count(h.Node, service, by)
	}
	b.reserve(h.Node, service, h.Spec, int(by), h.Leaving)
}

func (b *Board) adjustTasks(service string, all []Held, by int32) {
	for _, h := range all {
		b.adjustTask(service, h, by)
	}
}

// adjustHandovers takes what the quota counts twice out of it for the duration of a request (by is -1), or restores it.
func (b *Board) adjustHandovers(a *Ask, by int) {
	for _, pair := range a.Handovers {
		if u := b.quotas[lookup.StackName(a.Service)]; u != nil {
			oldCPU, oldMemory, _ := reservations(pair[0])
			newCPU, newMemory, _ := reservations(pair[1])
			u.tasks += by
			u.cpu += min(oldCPU, newCPU) * manifest.CPU(by)
			u.memory += min(oldMemory, newMemory) * manifest.Bytes(by)
		}
	}
}

// overQuota returns why the task exceeds its stack's quota, or "".
func (b *Board) overQuota(q *query) string {
	u := b.quotas[q.stack]
	switch {
	case u == nil:
	case u.Tasks > 0 && u.tasks >= u.Tasks:
		return fmt.Sprintf("stack %s has reached its quota of %d tasks (%d in use)", q.stack, u.Tasks, u.tasks)
	case u.CPU > 0 && q.cpu > 0 && u.cpu+q.cpu > u.CPU:
		return fmt.Sprintf("stack %s would exceed its quota of %s CPUs (%s reserved, %s requested)", q.stack, u.CPU,
			u.cpu, q.cpu)
	case u.Memory > 0 && q.memory > 0 && u.memory+q.memory > u.Memory:
		return fmt.Sprintf("stack %s would exceed its quota of %s of memory (%s reserved, %s requested)", q.stack,
			u.Memory, u.memory, q.memory)
	}
	return ""
}

// surgeHint returns a hint if a refused task would fit without the tasks in Beside, or "".
func (b *Board) surgeHint(q *query, a *Ask) string {
	if len(a.Beside) == 0 {
		return ""
	}
	room := "add capacity"
	if b.overQuota(q) != "" {
		room = "raise the quota"
	}
	b.adjustTasks(a.Service, a.Beside, -1)
	without := b.place(q, a)
	b.adjustTasks(a.Service, a.Beside, 1)
	if without.Node == "" {
		return ""
	}
	const problem = "; the new task must run alongside the old one"
	if setting, remedy := overlapSetting(a.Spec); setting != "" {
		return fmt.Sprintf("%s (%s): %s, or %s", problem, setting, room, remedy)
	}
	return problem + ": " + room
}

// overlapSetting names the setting that makes tasks overlap, and how to turn it off, in the words of the service's
// format. An ECS task definition has none.
func overlapSetting(spec *manifest.Service) (setting, remedy string) {
	_, isConverted := spec.Workload()
	switch {
	case isConverted && spec.Main().IsNomadTask():
		return "canary", "set canary = 0 in its update block"
	case spec.BlueGreen != nil:
		return "blueGreen", "remove blueGreen"
	case spec.IsPod():
		return "maxSurge", "set maxSurge: 0"
	case isConverted:
		return "", ""
	}
	return "order: start-first", "set order: stop-first"
}

// placeOn checks a single node.
func (b *Board) placeOn(q *query, id string) Placement {
	i, ok := b.at[id]
	if !ok {
		return Placement{Refusal: "unknown node " + id}
	}
	var t tally
	if b.refuse(q, i, 0, &t) {
		return Placement{Refusal: fmt.Sprintf("%s cannot run the task: %s", b.nodes[i].name(), t.reason())}
	}
	return Placement{Node: id}
}

// placeWithData checks the node that has the slot's local data. The other nodes are irrelevant to a
// refusal.
func (b *Board) placeWithData(q *query, id string) Placement {
	i, ok := b.at[id]
	if !ok {
		return Placement{Refusal: fmt.Sprintf("its local data is on %s, which is not in the cluster", id)}
	}
	var t tally
	if b.refuse(q, i, 0, &t) {
		return Placement{Refusal: fmt.Sprintf("its local data is on %s, which cannot run it: %s", q.homeName,
			t.reason())}
	}
	return Placement{Node: id}
}

// refuse runs the filters from the given index on, and reports whether one refuses the node. That
// filter is counted in t.
func (b *Board) refuse(q *query, i, from int, t *tally) bool {
	n := &b.nodes[i]
	for f := from; f < len(filters); f++ {
		if filters[f].applies(&q.demand) && filters[f].refuses(&q.demand, n) {
			t.add(f, &q.demand, n)
			return true
		}
	}
	return false
}

func (b *Board) refusal(t *tally) Placement {
	return Placement{Refusal: t.summary(len(b.nodes))}
}

// hasOneNodeFor reports whether no second node could ever take a task that reserves CPU or memory. Absent and drained
// nodes count, because they may return.
func (b *Board) hasOneNodeFor(d *demand, a *Ask) bool {
	if d.cpu == 0 && d.memory == 0 {
		return false
	}
	possible := 0
	for i := range b.nodes {
		refuses := func(f filter) bool { return f.refuses(d, &b.nodes[i]) }
		if !slices.ContainsFunc(filters[constraintFilter:staticFilters], refuses) {
			possible++
		}
	}
	return possible == 1 || a.Home != "" || a.Spec.IsGlobal()
}
