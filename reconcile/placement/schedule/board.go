package schedule

import (
	"cmp"
	"maps"
	"math/bits"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Options configures a Board.
type Options struct {
	Quotas map[string]manifest.Quota // by stack
}

// Board is the scheduler state: the nodes and their tasks. It is not safe for concurrent use.
type Board struct {
	nodes []node // by id
	at    map[string]int

	spread order
	packed *order // created for the first service that packs

	services map[string][]share   // where the tasks of each service are
	failing  map[string][]failure // where tasks of a service failed
	images   map[string]*image    // by reference
	quotas   map[string]*used
	barred   map[string]bool // stacks that some node refuses
	classes  map[string]*class
	trees    map[string]*tree

	hasSecondary bool // some node is secondary

	query   *query // of the latest request; nil if invalidated
	scratch query  // storage for query, to avoid an allocation
	changes uint64 // incremented whenever the usage of a node changes

	trying bool
	tried  []step // since Try, to be undone
}

type node struct {
	Node
	index      int
	freeCPU    manifest.CPU
	freeMemory manifest.Bytes
	generic    map[string]int64 // taken
	//inplace:ok the board keeps each list sorted
	ports map[manifest.Port][]holder // sorted by service; more than one only while a task waits for another to leave
	tasks int

	replicas int32 // tasks of the query's service
	fails    int32 // recent failures of the query's service
}

// holder is a service that publishes a port on a node, with the number of its tasks there.
type holder struct {
	service string
	n       int
}

// image tracks the nodes that have an image.
type image struct {
	on set
	n  map[int32]int32 // reference count per node
}

type share struct{ node, n int32 }

type failure struct{ node, n int32 }

type used struct {
	manifest.Quota
	tasks  int
	cpu    manifest.CPU
	memory manifest.Bytes
}

// set is a set of nodes, by index.
type set []uint64

func (s set) has(i int) bool { return s[i>>6]>>(i&63)&1 != 0 }
func (s set) add(i int)      { s[i>>6] |= 1 << (i & 63) }
func (s set) drop(i int)     { s[i>>6] &^= 1 << (i & 63) }

func (b *Board) newSet() set { return make(set, (len(b.nodes)+63)/64) }

// order groups the nodes by load. A lower load ranks higher.
type order struct {
	load   []int // of each node; -1 = it is in no set yet
	sets   []set // nodes by load
	filled []int // number of nodes in each of sets
	least  int   // there is no node in the sets before this one
}

func (b *Board) newOrder() order { return order{load: slices.Repeat([]int{-1}, len(b.nodes))} }

// put moves a node to the set of its load.
func (o *order) put(b *Board, i, load int) {
	was := o.load[i]
	if load == was {
		return
	}
	if was >= 0 {
		o.sets[was].drop(i)
		o.filled[was]--
	}
	for len(o.sets) <= load {
		o.sets = append(o.sets, nil)
		o.filled = append(o.filled, 0)
	}
	if o.sets[load] == nil {
		o.sets[load] = b.newSet()
	}
	o.sets[load].add(i)
	o.filled[load]++
	o.load[i] = load
	o.least = min(o.least, load)
	for o.filled[o.least] == 0 {
		o.least++
	}
}

// class caches the results of the static filters for services with the same constraints and
// platforms.
type class struct {
	fit     set
	n       int // in fit
	refused tally
	leaves  map[*tree][]int32 // nodes in fit of each leaf
}

// NewBoard returns a board without tasks. Node IDs must be unique.
func NewBoard(nodes []Node, o Options) *Board {
	b := &Board{at: make(map[string]int, len(nodes)), services: map[string][]share{}, failing: map[string][]failure{},
		images: map[string]*image{}, barred: map[string]bool{},
		quotas: map[string]*used{}, classes: map[string]*class{}, trees: map[string]*tree{}}
	b.nodes = make([]node, len(nodes))
	for i, n := range nodes {
		b.nodes[i] = node{Node: n, freeCPU: n.CPU, freeMemory: n.Memory}
	}
	slices.SortFunc(b.nodes, func(x, y node) int { return cmp.Compare(x.ID, y.ID) })
	b.spread = b.newOrder()
	for i := range b.nodes {
		n := &b.nodes[i]
		n.index = i
		b.at[n.ID] = i
		maps.Copy(b.barred, n.Barred)
		b.hasSecondary = b.hasSecondary || n.Secondary
		b.spread.put(b, i, 0)
		for _, ref := range n.Images {
			b.countImage(ref, i, 1)
		}
	}
	for _, stack := range slices.Sorted(maps.Keys(o.Quotas)) {
		b.quotas[stack] = &used{Quota: o.Quotas[stack]}
	}
	return b
}

// emptyPackLoad is the load of an empty node when packing: 1000 each for CPU and memory.
const emptyPackLoad = 2000

func (n *node) packed() int {
	return emptyPackLoad - permille(int64(n.CPU-n.freeCPU), int64(n.CPU)) - permille(int64(n.Memory-n.freeMemory),
		int64(n.Memory))
}

// orderOf returns the load order that a service uses.
func (b *Board) orderOf(spec *manifest.Service) *order {
	if !spec.Placement.Pack {
		return &b.spread
	}
	if b.packed == nil {
		o := b.newOrder()
		for i := range b.nodes {
			o.put(b, i, b.nodes[i].packed())
		}
		b.packed = &o
	}
	return b.packed
}

// permille returns part/whole in thousandths, clamped to the range 0 to 1000.
func permille(part, whole int64) int {
	if part <= 0 || whole <= 0 {
		return 0
	}
	hi, lo := bits.Mul64(uint64(part), 1000)
	if part >= whole {
		return 1000
	}
	q, _ := bits.Div64(hi, lo, uint64(whole))
	return int(q)
}

// Fail records recent failures of a service's tasks on a node.
func (b *Board) Fail(node, service string, n int) {
	if i, ok := b.at[node]; ok {
		b.closeQuery()
		b.failing[service] = append(b.failing[service], failure{int32(i), int32(n)})
		b.record(step{failed, service, Held{Node: node}, 1})
	}
}

// Have adds by, 1 or -1, to the reference count of a spec's images on a node.
func (b *Board) Have(node string, spec *manifest.Service, by int) {
	i, ok := b.at[node]
	if !ok {
		return
	}
	b.closeQuery()
	for k := range spec.Containers {
		b.countImage(spec.Containers[k].Image, i, int32(by))
	}
}

func (b *Board) countImage(ref string, i int, by int32) {
	m := b.images[ref]
	if m == nil {
		m = &image{on: b.newSet(), n: map[int32]int32{}}
		b.images[ref] = m
	}
	if m.n[int32(i)] += by; m.n[int32(i)] > 0 {
		m.on.add(i)
		return
	}
	m.on.drop(i)
	if delete(m.n, int32(i)); len(m.n) == 0 {
		delete(b.images, ref)
	}
}

// Adjust records a running or stopping task if by is 1, and removes it if by is -1.
func (b *Board) Adjust(service string, h Held, by int) {
	b.adjustTask(service, h, int32(by))
	b.record(step{adjusted, service, h, by})
}

// Take records a task that should run on a node. Like the methods below, it ignores an unknown
// node.
func (b *Board) Take(node, service string, spec *manifest.Service) {
	b.Adjust(service, Held{Node: node, Spec: spec}, 1)
}

// Release undoes a Take.
func (b *Board) Release(node, service string, spec *manifest.Service) {
	b.Adjust(service, Held{Node: node, Spec: spec}, -1)
}

// ReserveLeaving records a stopping task. It keeps its reservations and ports, but no longer counts as a replica.
func (b *Board) ReserveLeaving(node, service string, spec *manifest.Service) {
	b.Adjust(service, Held{Node: node, Spec: spec, Leaving: true}, 1)
}

// PortHolders returns the other services that have a host port of the spec on any node, sorted.
func (b *Board) PortHolders(service string, spec *manifest.Service) (holders []string) {
	for _, p := range spec.Ports {
		key := lookup.HostSide(p)
		for i := range b.nodes {
			for _, h := range b.nodes[i].ports[key] {
				if h.service != service && !slices.Contains(holders, h.service) {
					holders = append(holders, h.service)
				}
			}
		}
	}
	slices.Sort(holders)
	return holders
}

// TakePorts is [Board.Publish] for a service with [Ask.Donors].
func (b *Board) TakePorts(node, service string, spec *manifest.Service, donors []string) bool {
	i, ok := b.at[node]
	if !ok {
		return true
	}
	d := demandOf(&Ask{Service: service, Spec: spec, Donors: donors})
	if _, taken := b.nodes[i].portConflict(&d); taken != "" {
		return false
	}
	b.publish(i, service, spec, 1)
	b.record(step{published, service, Held{Node: node, Spec: spec}, 1})
	return true
}

func (b *Board) publish(i int, service string, spec *manifest.Service, by int) {
	b.nodes[i].publish(service, spec, by)
	b.changes++
	if b.query != nil && by < 0 {
		b.query.reconsider(b, i)
	}
}

func (n *node) publish(service string, spec *manifest.Service, by int) {
	for _, p := range spec.Ports {
		if p.Published == 0 {
			continue
		}
		key := lookup.HostSide(p)
		have := n.ports[key]
		at, there := slices.BinarySearchFunc(have, service,
			func(h holder, service string) int { return cmp.Compare(h.service, service) })
		if !there {
			have = slices.Insert(have, at, holder{service: service})
		}
		if have[at].n += by; have[at].n == 0 {
			have = slices.Delete(have, at, at+1)
		}
		switch {
		case len(have) == 0:
			delete(n.ports, key)
		case n.ports == nil:
			n.ports = map[manifest.Port][]holder{key: have}
		default:
			n.ports[key] = have
		}
	}
}

// reserve adds a task's reservations to a node, or removes them if by is -1. A stopping task counts
// against its stack's quota, except on a lost node: its exit is never reported, so it would block
// its replacement.
func (b *Board) reserve(id, service string, spec *manifest.Service, by int, leaving bool) {
	i, ok := b.at[id]
	if !ok {
		return
	}
	n := &b.nodes[i]
	cpu, memory, generic := reservations(spec)
	n.freeCPU -= cpu * manifest.CPU(by)
	n.freeMemory -= memory * manifest.Bytes(by)
	for _, a := range generic {
		if n.generic == nil {
			n.generic = map[string]int64{}
		}
		if n.generic[a.kind] += a.n * int64(by); n.generic[a.kind] == 0 {
			delete(n.generic, a.kind)
		}
	}
	if len(spec.Ports) > 0 {
		n.publish(service, spec, by)
	}
	if len(b.quotas) > 0 && !(leaving && n.Availability == Gone) {
		if q := b.quotas[lookup.StackName(service)]; q != nil {
			q.cpu += cpu * manifest.CPU(by)
			q.memory += memory * manifest.Bytes(by)
		}
	}
	if b.packed != nil {
		b.packed.put(b, i, n.packed())
	}
	b.changes++
	if b.query != nil && by < 0 {
		b.query.reconsider(b, i)
	}
}

// count adjusts the number of a service's tasks on a node.
func (b *Board) count(id, service string, by int32) {
	i, ok := b.at[id]
	if !ok {
		return
	}
	n := &b.nodes[i]
	n.tasks += int(by)
	b.spread.put(b, i, n.tasks)
	if len(b.quotas) > 0 {
		if q := b.quotas[lookup.StackName(service)]; q != nil {
			q.tasks += int(by)
		}
	}
	shares := b.services[service]
	at := slices.IndexFunc(shares, func(s share) bool { return s.node == int32(i) })
	if at < 0 {
		at = len(shares)
		shares = append(shares, share{node: int32(i)})
	}
	if shares[at].n += by; shares[at].n == 0 {
		shares[at] = shares[len(shares)-1]
		shares = shares[:len(shares)-1]
	}
	b.services[service] = shares
	if len(shares) == 0 {
		delete(b.services, service)
	}
	b.changes++
	if b.query != nil && b.query.service == service {
		b.query.count(b, i, by)
	}
}
