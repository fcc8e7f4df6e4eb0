package schedule

import (
	"cmp"
	"slices"
)

// Evictable is a candidate for preemption.
type Evictable struct {
	Held
	Service  string
	Priority int
	// Serves is set if the task is ready, so that stopping it disrupts its service.
	Serves bool
	// Spare is the number of ready tasks that the service's disruption budget allows to stop at once.
	Spare int
}

// Eviction is a node on which a task fits after preemption.
type Eviction struct {
	Node  string // empty = nowhere
	Tasks []int  // indexes of the candidates to stop; empty if tasks that are already stopping free enough
	// Short is set if the eviction exceeds a disruption budget.
	Short bool
}

// Evict finds a node on which the task fits after preemption, and a minimal set of tasks to stop
// there. Like Kubernetes, it prefers the fewest disruption budget violations, then the lowest
// maximum priority, then the fewest tasks. Quotas still apply. The board is not changed: the caller
// applies the result with Release, ReserveLeaving and Take.
func (b *Board) Evict(a Ask, tasks []Evictable) Eviction {
	b.adjustTasks(a.Service, a.Instead, -1)
	on := make([][]int, len(b.nodes))
	for t := range tasks {
		if i, ok := b.at[tasks[t].Node]; ok && (a.Node == "" || a.Node == tasks[t].Node) {
			on[i] = append(on[i], t)
		}
	}
	q := b.openQuery(&a)
	var best Eviction
	var least []int
	if b.overQuota(q) == "" {
		for i := range b.nodes {
			if len(on[i]) == 0 {
				continue
			}
			out, fits := b.evict(q, i, tasks, on[i])
			if !fits {
				continue
			}
			cost := costOf(tasks, out)
			c := slices.Compare(cost, least)
			winsTie := c == 0 && q.compare(&b.nodes[i], &b.nodes[b.at[best.Node]]) < 0
			if best.Node == "" || c < 0 || winsTie {
				best, least = Eviction{Node: b.nodes[i].ID, Tasks: out, Short: len(out) > 0 && cost[0] > 0}, cost
			}
		}
	}
	b.adjustTasks(a.Service, a.Instead, 1)
	return best
}

// evict selects the tasks to stop on one node. It removes all candidates, then puts back each one
// that still fits, highest priority first.
func (b *Board) evict(q *query, i int, tasks []Evictable, on []int) (out []int, fits bool) {
	on = slices.Clone(on)
	slices.SortStableFunc(on, func(x, y int) int {
		return cmp.Or(cmp.Compare(tasks[y].Priority, tasks[x].Priority),
			cmp.Compare(tasks[y].serving(), tasks[x].serving()), cmp.Compare(tasks[x].Spare, tasks[y].Spare))
	})
	for _, t := range on {
		b.adjustTask(tasks[t].Service, tasks[t].Held, -1)
	}
	refused := func() bool {
		var t tally
		return b.refuse(q, i, 0, &t)
	}
	fits = !refused()
	for _, t := range on {
		if tasks[t].Leaving {
			continue
		}
		b.adjustTask(tasks[t].Service, tasks[t].Held, 1)
		if fits && refused() {
			b.adjustTask(tasks[t].Service, tasks[t].Held, -1)
			out = append(out, t)
		}
	}
	for _, t := range out {
		b.adjustTask(tasks[t].Service, tasks[t].Held, 1)
	}
	for _, t := range on {
		if tasks[t].Leaving {
			b.adjustTask(tasks[t].Service, tasks[t].Held, 1)
		}
	}
	return out, fits
}

func (e Evictable) serving() int {
	if e.Serves {
		return 1
	}
	return 0
}

// costOf returns the sort key of an eviction: budget violations, highest priority and number of
// tasks.
func costOf(tasks []Evictable, out []int) []int {
	if len(out) == 0 {
		return nil // sorts first: no further task has to stop
	}
	short, highest := 0, tasks[out[0]].Priority
	serve := map[string]int{}
	for _, t := range out {
		e := &tasks[t]
		highest = max(highest, e.Priority)
		if e.Serves {
			if serve[e.Service]++; serve[e.Service] > e.Spare {
				short++
			}
		}
	}
	return []int{short, highest, len(out)}
}

// Better returns a node to move a task to for a better balance, or "". The move must reduce a
// difference of at least two tasks, so repeated moves terminate. It compares the service's tasks
// per spread branch, then per node, then all tasks per node.
func (b *Board) Better(a Ask, from Held) string {
	at, ok := b.at[from.Node]
	if !ok || a.Spec.Placement.Pack {
		return ""
	}
	b.adjustTask(a.Service, from, -1)
	defer b.adjustTask(a.Service, from, 1)
	q := b.openQuery(&a)
	to := b.best(q)
	if to.Node == "" || to.Node == from.Node || !q.class.fit.has(at) {
		return ""
	}
	x, y := &b.nodes[at], &b.nodes[b.at[to.Node]]
	c := 0
	if q.tree != nil {
		c = q.compareLeaves(q.tree.leaf[y.index], q.tree.leaf[x.index])
	}
	if x.fails != y.fails || cmp.Or(c, cmp.Compare(y.replicas, x.replicas), cmp.Compare(y.tasks, x.tasks)) >= 0 {
		return ""
	}
	return to.Node
}
