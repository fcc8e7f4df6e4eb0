package decide

import (
	"iter"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/internal/tally"
	"github.com/gitopsd/gitopsd/reconcile/network/address"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Index caches data derived from a View, so that a decision's cost depends on what changed. An
// index advanced over many views equals a new index of the last one. A decision undoes its
// allocations; they return with the view that contains them.
//
// Each part is built on first use and updated by subtracting the old object and adding the new one.
// A change to a node, or to a cached spec or release, resets the index.
//
// The zero Index is ready for Advance. An Index serves one decision at a time.
type Index struct {
	v *state.View

	nodes    *nodes.Cache
	specs    lookups[state.Spec]
	releases lookups[state.Release]

	tasks     *tasksIndex
	projected *projectedBoard
	addrs     *addressIndex
	//inplace:ok the index keeps each list sorted
	subnets  map[string][]address.Subnet // by node, in order of their addresses
	demand   *networkDemand
	tied     map[string]bool // stacks
	services *servicesIndex
	volumes  *data.Index
}

// NewIndex makes an index of a view.
func NewIndex(v *state.View) *Index { return &Index{v: v, nodes: nodes.NewCache(v)} }

// Advance moves the index to a newer view of the same state, or resets it if that is not possible.
func (ix *Index) Advance(v *state.View) {
	if ix.v == nil || v.Index < ix.v.Index || !ix.nodes.Advance(v) || ix.hasOutdatedLookups(v) {
		*ix = *NewIndex(v)
		return
	}
	was := ix.v
	ix.v = v
	for key, e := range changes(was, v, "networks", &was.Networks, &v.Networks) {
		ix.changeNetwork(key, e.old.Value, e.now.Value)
	}
	for key, e := range changes(was, v, "stacks", &was.Stacks, &v.Stacks) {
		ix.changeStack(key, e.old.Value, e.now.Value)
	}
	for key, e := range changes(was, v, "services", &was.Services, &v.Services) {
		if ix.services != nil {
			ix.services.count(ix, key, e.old.Value, -1)
			ix.services.count(ix, key, e.now.Value, 1)
		}
	}
	for key, e := range changes(was, v, "volumes", &was.Volumes, &v.Volumes) {
		if ix.volumes != nil {
			ix.volumes.Count(key, e.old.Value, -1)
			ix.volumes.Count(key, e.now.Value, 1)
		}
	}
	slots := map[string]bool{}
	for id, e := range changes(was, v, "tasks", &was.Tasks, &v.Tasks) {
		old, now := e.old.Value, e.now.Value
		stopChanged := (old.Desired == state.DesiredStop) != (now.Desired == state.DesiredStop)
		if old.Node != now.Node || old.Spec != now.Spec || stopChanged ||
			old.Ended.IsZero() != now.Ended.IsZero() || !maps.Equal(old.Addrs, now.Addrs) {
			ix.countTask(was, old, -1)
			ix.countTask(v, now, 1)
		}
		slots[id[:max(0, strings.LastIndexByte(id, '.'))]] = true
	}
	if ix.projected != nil {
		for _, slot := range state.Keys(slots) {
			ix.projected.count(ix, was, slot, -1)
			ix.projected.count(ix, v, slot, 1)
		}
	}
}

// hasOutdatedLookups reports whether a cached spec or release differs in v.
func (ix *Index) hasOutdatedLookups(v *state.View) bool {
	specs, _ := v.Since(ix.v.Index, "specs")
	releases, _ := v.Since(ix.v.Index, "releases")
	return ix.specs.outdated(&v.Specs, specs) || ix.releases.outdated(&v.Releases, releases)
}

// lookups caches objects of a table by key. A nil value caches a miss.
type lookups[T state.Object] map[string]*T

func (l *lookups[T]) get(t state.Table[T], key string) *T {
	o, asked := (*l)[key]
	if !asked {
		if *l == nil {
			*l = lookups[T]{}
		}
		if e := t.Ref(key); e != nil {
			o = &e.Value
		}
		(*l)[key] = o
	}
	return o
}

// outdated reports whether a cached object among the changed keys differs from the table.
func (l lookups[T]) outdated(t state.Table[T], changed []string) bool {
	var now lookups[T]
	return slices.ContainsFunc(changed, func(key string) bool {
		was, asked := l[key]
		return asked && !reflect.DeepEqual(was, now.get(t, key))
	})
}

// revised is an object before and after a write. Version 0 means absent.
type revised[T any] struct{ old, now state.Entry[T] }

// changes walks what changed in a table between two views.
func changes[T state.Object](was, v *state.View, table string, old, now state.Table[T]) iter.Seq2[string, revised[T]] {
	return func(yield func(string, revised[T]) bool) {
		keys, _ := v.Since(was.Index, table)
		for _, key := range keys {
			var c revised[T]
			c.old, _ = old.Get(key)
			c.now, _ = now.Get(key)
			if !yield(key, c) {
				return
			}
		}
	}
}

// entry returns a spec by hash, or nil.
func (ix *Index) entry(hash string) *state.Spec { return ix.specs.get(&ix.v.Specs, hash) }

// spec returns the service of a spec, or nil.
func (ix *Index) spec(hash string) *manifest.Service {
	if s := ix.entry(hash); s != nil {
		return &s.Service
	}
	return nil
}

// platforms returns the platforms of a spec's images, or nil if they are unknown.
func (ix *Index) platforms(hash string) []string {
	if s := ix.entry(hash); s != nil {
		return s.Platforms
	}
	return nil
}

// release returns a release by hash, or nil.
func (ix *Index) release(hash string) *state.Release { return ix.releases.get(&ix.v.Releases, hash) }

// applied returns a stack's applied release, or nil.
func (ix *Index) applied(s state.Stack) *state.Release {
	if s.Applied == nil {
		return nil
	}
	return ix.release(s.Applied.Release)
}

// tasksIndex tracks the tasks on each node.
type tasksIndex struct {
	board   *schedule.Board
	leaving map[string]int // tasks that are told to stop, by node
}

func (ix *Index) taskIndex() *tasksIndex {
	if ix.tasks != nil {
		return ix.tasks
	}
	quotas := map[string]manifest.Quota{}
	for name, e := range ix.v.Stacks.All() {
		if q := ix.quota(e.Value); q != (manifest.Quota{}) {
			quotas[name] = q
		}
	}
	ix.tasks = &tasksIndex{schedule.NewBoard(ix.nodes.All(), schedule.Options{Quotas: quotas}), map[string]int{}}
	for _, t := range ix.v.Tasks.All() {
		ix.tasks.count(ix, t.Value, 1)
	}
	return ix.tasks
}

// quota returns the quota of a stack's applied release.
func (ix *Index) quota(s state.Stack) manifest.Quota {
	if rel := ix.applied(s); rel != nil {
		return rel.Stack.Quota
	}
	return manifest.Quota{}
}

// count adds a task and its images to the board, or removes them. An ended task reserves nothing.
func (x *tasksIndex) count(ix *Index, t state.Task, by int) {
	if t.Desired == state.DesiredStop && t.Ended.IsZero() {
		tally.AddCount(x.leaving, t.Node, by)
	}
	spec := ix.spec(t.Spec)
	if spec == nil {
		return
	}
	x.board.Have(t.Node, spec, by)
	if t.Ended.IsZero() {
		x.board.Adjust(t.Key(), heldBy(&t, spec), by)
	}
}

// countTask updates every part of the index that tracks tasks, using the networks of v.
func (ix *Index) countTask(v *state.View, t state.Task, by int) {
	if t.ID == "" {
		return
	}
	if ix.tasks != nil {
		ix.tasks.count(ix, t, by)
	}
	if ix.addrs != nil {
		ix.addrs.count(v, t, by)
	}
}

// addressIndex is the addresses that tasks hold.
type addressIndex struct {
	holders map[place]map[string]tally.Set // the services that hold each address
	tasks   map[string]int                 // by network
	busy    map[string]int                 // the same, without tasks of removed nodes
	nodes   state.NodeTable
}

func (ix *Index) addresses() *addressIndex {
	if ix.addrs == nil {
		ix.addrs = &addressIndex{map[place]map[string]tally.Set{}, map[string]int{}, map[string]int{}, ix.v.Nodes}
		for _, t := range ix.v.Tasks.All() {
			ix.addrs.count(ix.v, t.Value, 1)
		}
	}
	return ix.addrs
}

func (x *addressIndex) count(v *state.View, t state.Task, by int) {
	for _, network := range state.Keys(t.Addrs) {
		n, _ := v.Networks.Get(network)
		x.use(holding{place{t.Node, network}, n.Value.Subnet != "", t.Addrs[network], t.Key(), by})
	}
}

// holding is a change in how many tasks of a service hold an address.
type holding struct {
	place
	alone         bool // the address is unique across nodes
	addr, service string
	by            int
}

func (x *addressIndex) use(h holding) {
	tally.AddCount(x.tasks, h.network, h.by)
	if x.nodes.Has(h.node) {
		tally.AddCount(x.busy, h.network, h.by)
	}
	x.hold(h.place, h.addr, h.service, h.by)
	if h.alone {
		x.hold(place{network: h.network}, h.addr, h.service, h.by)
	}
}

func (x *addressIndex) hold(where place, addr, service string, by int) {
	there := x.holders[where]
	if there == nil {
		there = map[string]tally.Set{}
		x.holders[where] = there
	}
	if tally.AddIn(there, addr, service, by); len(there) == 0 {
		delete(x.holders, where)
	}
}

func (ix *Index) changeNetwork(name string, old, now state.Network) {
	// its addresses have another scope
	if ix.addrs != nil && (old.Subnet == "") != (now.Subnet == "") && ix.addrs.tasks[name] > 0 {
		ix.addrs = nil
	}
	if ix.subnets == nil {
		return
	}
	for _, id := range state.Keys(old.Subnets) {
		if old.Subnets[id] != now.Subnets[id] {
			ix.countSubnet(name, id, old.Subnets[id], -1)
		}
	}
	for _, id := range state.Keys(now.Subnets) {
		if old.Subnets[id] != now.Subnets[id] {
			ix.countSubnet(name, id, now.Subnets[id], 1)
		}
	}
}

// parts returns a node's subnets in address order.
func (ix *Index) parts(node string) []address.Subnet {
	if ix.subnets == nil {
		ix.subnets = map[string][]address.Subnet{}
		for name, n := range ix.v.Networks.All() {
			for _, id := range state.Keys(n.Value.Subnets) {
				ix.countSubnet(name, id, n.Value.Subnets[id], 1)
			}
		}
	}
	return ix.subnets[node]
}

func (ix *Index) countSubnet(network, node, subnet string, by int) {
	prefix, err := netip.ParsePrefix(subnet)
	if err != nil {
		return
	}
	p := address.Subnet{Prefix: prefix, Network: network}
	have := ix.subnets[node]
	if at, there := slices.BinarySearchFunc(have, p, address.ByAddress); by > 0 {
		have = slices.Insert(have, at, p)
	} else if there {
		have = slices.Delete(have, at, at+1)
	}
	ix.subnets[node] = have
	if len(have) == 0 {
		delete(ix.subnets, node)
	}
}

// networkDemand sums up what the stacks need from each network.
type networkDemand struct {
	declared map[string]tally.Set      // stacks that declare the network
	tasks    map[string]int            // tasks to reserve addresses for
	fixed    map[string]map[string]int // fixed addresses
}

func (ix *Index) wants() *networkDemand {
	if ix.demand == nil {
		ix.demand = &networkDemand{map[string]tally.Set{}, map[string]int{}, map[string]map[string]int{}}
		for name, e := range ix.v.Stacks.All() {
			ix.demand.count(ix, name, e.Value, 1)
		}
	}
	return ix.demand
}

func (x *networkDemand) count(ix *Index, name string, s state.Stack, by int) {
	rel := ix.applied(s)
	if rel == nil || s.Removing {
		return
	}
	for _, n := range rel.Stack.Networks {
		if !n.External {
			tally.AddIn(x.declared, n.Name, name, by)
		}
	}
	for _, service := range rel.Names() {
		spec := ix.spec(rel.Services[service])
		if spec == nil {
			continue
		}
		tasks := 1 // per node
		if !spec.IsGlobal() {
			tasks = spec.Replicas
		}
		if spec.Autoscale != nil {
			_, tasks = spec.Autoscale.Bounds()
		}
		if spec.Schedule != nil { // finished runs keep their addresses before log format 8
			tasks = spec.Schedule.History + 2
		} else if spec.Job() {
			tasks += maxRetainedTasks / 2 // subnet sizing doubles the count
		}
		for _, at := range spec.Networks {
			tally.AddCount(x.tasks, at.Network, by*tasks)
			if at.IPv4 == "" {
				continue
			}
			if x.fixed[at.Network] == nil {
				x.fixed[at.Network] = map[string]int{}
			}
			if tally.AddCount(x.fixed[at.Network], at.IPv4, by); len(x.fixed[at.Network]) == 0 {
				delete(x.fixed, at.Network)
			}
		}
	}
}

func (ix *Index) changeStack(name string, old, now state.Stack) {
	if ix.tasks != nil && ix.quota(old) != ix.quota(now) { // the board tracks usage only for stacks with a quota
		ix.tasks = nil
	}
	if ix.demand != nil && (ix.applied(old) != ix.applied(now) || old.Removing != now.Removing) {
		ix.demand.count(ix, name, old, -1)
		ix.demand.count(ix, name, now, 1)
	}
	if ix.tied != nil && isTied(&now) {
		ix.tied[name] = true
	} else {
		delete(ix.tied, name)
	}
}

func isTied(s *state.Stack) bool {
	return s.Ties != nil || s.Delay.ID != "" || s.Removing || !s.Settled.IsZero()
}

// tiedStacks returns the names of the stacks whose decisions depend on the progress of others.
func (ix *Index) tiedStacks() map[string]bool {
	if ix.tied == nil {
		ix.tied = map[string]bool{}
		for name, e := range ix.v.Stacks.All() {
			if isTied(&e.Value) {
				ix.tied[name] = true
			}
		}
	}
	return ix.tied
}

// servicesIndex aggregates over all services.
type servicesIndex struct {
	ports map[uint16]int // host ports that are named or chosen
	watch tally.Set      // stacks to decide again when resources are freed
}

func (ix *Index) serviceIndex() *servicesIndex {
	if ix.services == nil {
		ix.services = &servicesIndex{ports: map[uint16]int{}}
		for key, e := range ix.v.Services.All() {
			ix.services.count(ix, key, e.Value, 1)
		}
	}
	return ix.services
}

func (x *servicesIndex) count(ix *Index, key string, s state.Service, by int) {
	for _, name := range state.Keys(s.Ports) {
		tally.AddCount(x.ports, s.Ports[name], by)
	}
	if spec := ix.spec(s.Target); spec != nil {
		for _, p := range spec.Ports {
			tally.AddCount(x.ports, p.Published, by)
		}
	}
	if plan.IsUnschedulable(s.Reason) || rollout.Awaits(s.Reason) || s.Watches {
		x.watch = x.watch.Add(lookup.StackName(key), by)
	}
}

func (ix *Index) volumeIndex() *data.Index {
	if ix.volumes == nil {
		ix.volumes = data.NewIndex(ix.v)
	}
	return ix.volumes
}
