package schedule

import (
	"cmp"
	"math/bits"
	"slices"
	"strings"
)

// query caches per-node results for consecutive requests of one service.
type query struct {
	demand
	class   *class
	order   *order
	dynamic []int // applicable filters whose results change as tasks are placed

	// fresh holds the nodes of the class that have no task or failure of the service and have not
	// refused it.
	fresh set
	//inplace:ok it never leaves the query
	known []int32 // nodes with a task of the service or a failure
	local set     // nodes that have the service's images; nil if there are none

	tree  *tree
	taken []int32 // tasks of the service in each branch of the tree, on nodes of the class
	left  []int32 // fresh nodes of each leaf
	turn  []int32 // the last round in which a leaf was tried
	round int32

	refusal Placement // the latest refusal
	changes uint64    // the refusal is valid while Board.changes has this value
}

// tree groups the nodes by label value, with one level per spread preference.
type tree struct {
	levels   int
	leaf     []int32 // of each node
	leaves   int
	branches []int32 // of each leaf: its branch on each level
	count    int     // branches
}

// openQuery returns the query for a request. It reuses the previous query if the service is the
// same.
func (b *Board) openQuery(a *Ask) *query {
	if q := b.query; q != nil && q.isFor(a) {
		q.bind(b, a)
		return q
	}
	b.closeQuery()
	q := &b.scratch
	*q = query{demand: demandOf(a)}
	q.near = b.neighbors(q.stack, a.Spec.Placement.Affinity, nil)
	q.apart = b.neighbors(q.stack, a.Spec.Placement.AntiAffinity, a.Claimed)
	q.class, q.order = b.classOf(&q.demand), b.orderOf(a.Spec)
	q.bind(b, a)
	for f := staticFilters; f < len(filters); f++ {
		if f != homeFilter && filters[f].applies(&q.demand) {
			q.dynamic = append(q.dynamic, f)
		}
	}
	q.fresh = slices.Clone(q.class.fit)
	for i := range a.Spec.Containers {
		have := b.images[a.Spec.Containers[i].Image]
		switch {
		case have == nil:
			q.local = nil
		case i == 0:
			q.local = slices.Clone(have.on)
		case q.local != nil:
			for w := range q.local {
				q.local[w] &= have.on[w]
			}
		}
		if q.local == nil {
			break
		}
	}
	if len(q.spread) > 0 {
		q.tree = b.treeOf(&q.demand)
		q.taken = make([]int32, q.tree.count)
		q.left = slices.Clone(b.leavesOf(q.class, q.tree))
		q.turn = make([]int32, q.tree.leaves)
	}
	b.query = q
	for _, f := range b.failing[a.Service] {
		b.nodes[f.node].fails += f.n
		q.markKnown(b, int(f.node))
	}
	for _, s := range b.services[a.Service] {
		q.count(b, int(s.node), s.n)
	}
	return q
}

// isFor reports whether the query can answer a request. Neighbors may have moved since it was opened.
func (q *query) isFor(a *Ask) bool {
	return len(q.near)+len(q.apart) == 0 && q.service == a.Service && q.spec == a.Spec && q.overcommits == a.overcommits &&
		q.skipsSecondary == a.skipsSecondary && slices.Equal(q.platforms, a.Platforms) && slices.Equal(q.donors, a.Donors)
}

// bind sets the fields that differ between tasks of the service.
func (q *query) bind(b *Board, a *Ask) {
	q.home, q.homeName, q.stays = a.Home, a.Home, a.Stays && (a.Home != "" || a.Node != "")
	if i, ok := b.at[a.Home]; ok {
		q.homeName = b.nodes[i].name()
	}
}

// closeQuery discards the cached query.
func (b *Board) closeQuery() {
	if b.query == nil {
		return
	}
	for _, i := range b.query.known {
		b.nodes[i].replicas, b.nodes[i].fails = 0, 0
	}
	b.query = nil
}

// classOf runs the static filters on all nodes. The result is cached by constraints and platforms.
func (b *Board) classOf(d *demand) *class {
	var key strings.Builder
	for _, list := range [][]string{{d.spec.Node}, d.spec.Placement.Constraints, d.platforms} {
		for _, s := range list {
			key.WriteString(s)
			key.WriteByte(0)
		}
		key.WriteByte(1)
	}
	for i := range d.spec.Containers {
		key.WriteString(d.spec.Containers[i].Platform)
		key.WriteByte(0)
	}
	if b.barred[d.stack] {
		key.WriteString(d.stack)
	}
	if d.skipsSecondary {
		key.WriteByte(2)
	}
	if c := b.classes[key.String()]; c != nil {
		return c
	}
	c := &class{fit: b.newSet(), leaves: map[*tree][]int32{}}
next:
	for i := range b.nodes {
		if d.skipsSecondary && b.nodes[i].Secondary { // the refusal of such a query is never shown
			continue
		}
		for f := range filters[:staticFilters] {
			if filters[f].refuses(d, &b.nodes[i]) {
				c.refused.add(f, d, &b.nodes[i])
				continue next
			}
		}
		c.fit.add(i)
		c.n++
	}
	b.classes[key.String()] = c
	return c
}

// treeOf returns the cached tree for the spread preferences of d.
func (b *Board) treeOf(d *demand) *tree {
	key := strings.Join(d.spec.Placement.Spread, "\x00")
	if t := b.trees[key]; t != nil {
		return t
	}
	t := &tree{levels: len(d.spread), leaf: make([]int32, len(b.nodes))}
	numbers := map[string]int32{} // of branches, by the values that lead there
	leaves := map[int32]int32{}   // by the branch of the last level
	path := make([]int32, t.levels)
	for i := range b.nodes {
		at := ""
		for l, s := range d.spread {
			at += s.Branch(&b.nodes[i].Facts) + "\x00"
			if _, ok := numbers[at]; !ok {
				numbers[at] = int32(t.count)
				t.count++
			}
			path[l] = numbers[at]
		}
		last := path[t.levels-1]
		if _, ok := leaves[last]; !ok {
			leaves[last] = int32(t.leaves)
			t.leaves++
			t.branches = append(t.branches, path...)
		}
		t.leaf[i] = leaves[last]
	}
	b.trees[key] = t
	return t
}

// leavesOf counts the nodes of a class in each leaf.
func (b *Board) leavesOf(c *class, t *tree) []int32 {
	if n := c.leaves[t]; n != nil {
		return n
	}
	n := make([]int32, t.leaves)
	for i, leaf := range t.leaf {
		if c.fit.has(i) {
			n[leaf]++
		}
	}
	c.leaves[t] = n
	return n
}

// drop removes a node from the fresh set.
func (q *query) drop(i int) {
	if !q.fresh.has(i) {
		return
	}
	q.fresh.drop(i)
	if q.tree != nil {
		q.left[q.tree.leaf[i]]--
	}
}

// reconsider returns a node to the fresh set, if it qualifies, after resources were freed on it.
func (q *query) reconsider(b *Board, i int) {
	n := &b.nodes[i]
	isKnown := n.replicas > 0 || n.fails > 0
	if isKnown || !q.class.fit.has(i) || q.fresh.has(i) {
		return
	}
	q.fresh.add(i)
	if q.tree != nil {
		q.left[q.tree.leaf[i]]++
	}
}

// markKnown records that a node has a task or a failure of the service.
func (q *query) markKnown(b *Board, i int) {
	if !slices.Contains(q.known, int32(i)) {
		q.known = append(q.known, int32(i))
	}
	q.drop(i)
}

// count adjusts the number of the service's tasks on a node.
func (q *query) count(b *Board, i int, by int32) {
	n := &b.nodes[i]
	was := n.replicas
	n.replicas += by
	if was == 0 && n.fails == 0 {
		q.known = append(q.known, int32(i))
		q.drop(i)
	} else if n.replicas == 0 && n.fails == 0 {
		at := slices.Index(q.known, int32(i))
		q.known = slices.Delete(q.known, at, at+1)
		q.reconsider(b, i)
	}
	if q.tree != nil && q.class.fit.has(i) {
		for _, br := range q.tree.path(q.tree.leaf[i]) {
			q.taken[br] += by
		}
	}
}

func (t *tree) path(leaf int32) []int32 {
	return t.branches[int(leaf)*t.levels : (int(leaf)+1)*t.levels]
}

// fits reports whether a node of the class has room for another task.
func (q *query) fits(n *node) bool {
	for _, f := range q.dynamic {
		if filters[f].refuses(&q.demand, n) {
			return false
		}
	}
	return true
}

// best returns the highest-ranked node that fits.
func (b *Board) best(q *query) Placement {
	if q.refusal.Refusal != "" && q.changes == b.changes {
		return q.refusal
	}
	found := b.bestFresh(q)
	if found == nil || q.tree != nil { // without spread preferences, a fresh node outranks all others
		for _, i := range q.known {
			n := &b.nodes[i]
			isBetter := found == nil || q.compare(n, found) < 0
			if isBetter && q.class.fit.has(int(i)) && q.fits(n) {
				found = n
			}
		}
	}
	if found != nil {
		return Placement{Node: found.ID}
	}
	t := q.class.refused
	for w, word := range q.class.fit {
		for ; word != 0; word &= word - 1 {
			b.refuse(q, w<<6+bits.TrailingZeros64(word), staticFilters, &t)
		}
	}
	q.refusal, q.changes = b.refusal(&t), b.changes
	return q.refusal
}

// compare ranks two nodes.
func (q *query) compare(x, y *node) int {
	if c := cmp.Compare(x.fails, y.fails); c != 0 {
		return c
	}
	if q.tree != nil {
		if c := q.compareLeaves(q.tree.leaf[x.index], q.tree.leaf[y.index]); c != 0 {
			return c
		}
	}
	return cmp.Or(cmp.Compare(x.replicas, y.replicas), cmp.Compare(q.order.load[x.index], q.order.load[y.index]),
		cmp.Compare(q.pullCost(x), q.pullCost(y)), cmp.Compare(x.index, y.index))
}

// pullCost is 1 for a node that lacks the service's images, and 0 otherwise.
func (q *query) pullCost(n *node) int {
	if q.local != nil && q.local.has(n.index) {
		return 0
	}
	return 1
}

// compareLeaves ranks two leaves by the task counts of their branches, top level first.
func (q *query) compareLeaves(x, y int32) int {
	if x == y {
		return 0
	}
	px, py := q.tree.path(x), q.tree.path(y)
	for l := range px {
		if c := cmp.Compare(q.taken[px[l]], q.taken[py[l]]); c != 0 {
			return c
		}
	}
	return 0
}

// bestFresh finds the best of the fresh nodes that fit, and remembers those that do not.
func (b *Board) bestFresh(q *query) *node {
	if q.tree == nil {
		return b.lightest(q)
	}
	clear(q.turn)
	for q.round = 1; ; q.round++ {
		least := int32(-1)
		for leaf := range int32(q.tree.leaves) {
			isUntried := q.turn[leaf] == 0 && q.left[leaf] > 0
			if isUntried && (least < 0 || q.compareLeaves(leaf, least) < 0) {
				least = leaf
			}
		}
		if least < 0 {
			return nil
		}
		for leaf := range int32(q.tree.leaves) {
			if q.turn[leaf] == 0 && q.compareLeaves(leaf, least) == 0 {
				q.turn[leaf] = q.round
			}
		}
		if n := b.lightest(q); n != nil {
			return n
		}
	}
}

// lightest finds the fresh node with the least load that fits, in the leaves of this round.
func (b *Board) lightest(q *query) *node {
	for load := q.order.least; load < len(q.order.sets); load++ {
		if q.order.filled[load] == 0 {
			continue
		}
		bucket := q.order.sets[load]
		if q.local != nil {
			if n := b.pick(q, bucket, q.local); n != nil {
				return n
			}
		}
		if n := b.pick(q, bucket, q.fresh); n != nil {
			return n
		}
	}
	return nil
}

// pick finds the first node that is fresh and in both sets and fits, in the leaves of this round.
func (b *Board) pick(q *query, x, y set) *node {
	for w := range x {
		for word := x[w] & y[w] & q.fresh[w]; word != 0; word &= word - 1 {
			i := w<<6 + bits.TrailingZeros64(word)
			if q.tree != nil && q.turn[q.tree.leaf[i]] != q.round {
				continue
			}
			if q.fits(&b.nodes[i]) {
				return &b.nodes[i]
			}
			q.drop(i)
		}
	}
	return nil
}
