package schedule

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// demand holds the requirements of a service, computed once for all its tasks.
type demand struct {
	service     string
	stack       string
	spec        *manifest.Service
	platforms   []string // from the request
	constraints []manifest.Constraint
	parseErr    error // set if a stored constraint cannot be parsed; no node matches then
	spread      []manifest.Spread

	skipsSecondary bool // from the request

	home        string // ID of the node with the slot's local data
	homeName    string // the name of that node
	stays       bool
	overcommits bool
	cpu         manifest.CPU
	memory      manifest.Bytes
	generic     []amount
	ports       []manifest.Port // published ports, normalized by lookup.HostSide
	donors      []string        // from the request

	near, apart []neighbor // by affinity and anti-affinity; only a query sets them
}

type amount struct {
	kind string
	n    int64
}

// reservations sums the reservations of a task's containers.
func reservations(spec *manifest.Service) (cpu manifest.CPU, memory manifest.Bytes, generic []amount) {
	for i := range spec.Containers {
		r := &spec.Containers[i].Resources
		cpu += r.ReserveCPU
		memory += r.ReserveMemory
		for _, kind := range state.Keys(r.Generic) {
			at := slices.IndexFunc(generic, func(a amount) bool { return a.kind == kind })
			if at < 0 {
				at = len(generic)
				generic = append(generic, amount{kind: kind})
			}
			generic[at].n += r.Generic[kind]
		}
	}
	return cpu, memory, generic
}

func demandOf(a *Ask) demand {
	d := demand{service: a.Service, spec: a.Spec, platforms: a.Platforms, donors: a.Donors, skipsSecondary: a.skipsSecondary}
	d.stack, _, _ = strings.Cut(a.Service, "/")
	d.constraints, d.parseErr = manifest.ParseConstraints(a.Spec.Placement.Constraints)
	for _, text := range a.Spec.Placement.Spread {
		if s, err := manifest.ParseSpread(text); err == nil { // like Swarm, ignore an unknown preference
			d.spread = append(d.spread, s)
		}
	}
	d.cpu, d.memory, d.generic = reservations(a.Spec)
	if d.overcommits = a.overcommits; d.overcommits {
		d.cpu, d.memory = 0, 0
	}
	for _, p := range a.Spec.Ports {
		if p.Published != 0 {
			d.ports = append(d.ports, lookup.HostSide(p))
		}
	}
	return d
}

// filter is a condition that a node must meet. applies reports whether a demand has the condition,
// and why explains a refusal.
type filter struct {
	name    string
	applies func(d *demand) bool
	refuses func(d *demand, n *node) bool
	why     func(d *demand, n *node) string
}

func always(*demand) bool { return true }

// filters run in this order. A node is counted under the first filter that refuses it.
var filters = [...]filter{
	{"not active", always,
		func(d *demand, n *node) bool {
			return n.Availability != Active && !(d.stays && n.Availability == Paused)
		},
		func(_ *demand, n *node) string { return n.name() + " " + n.Availability.describe() }},
	{"constraint", always,
		func(d *demand, n *node) bool {
			return d.parseErr != nil || !d.spec.Allows(n.name(), &n.Facts, d.constraints)
		},
		func(d *demand, n *node) string {
			if d.parseErr != nil {
				return d.parseErr.Error()
			}
			if !d.spec.MayRunOn(n.name()) {
				return fmt.Sprintf("its stack is listed for node %s, not for %s", d.spec.Node, n.name())
			}
			c := manifest.Unmet(d.constraints, &n.Facts)
			if c == nil {
				return "the restricted worker " + n.name() + " takes only services that select it by name or node label"
			}
			if has := c.Of(&n.Facts); has != "" {
				return fmt.Sprintf("requires %s, but %s has %s", c, n.name(), has)
			}
			return fmt.Sprintf("requires %s, which is not set on %s", c, n.name())
		}},
	{"platform", always,
		func(d *demand, n *node) bool { return platformMismatch(d, n.Platform) != "" },
		func(d *demand, n *node) string {
			return fmt.Sprintf("%s, but the node is %s", platformMismatch(d, n.Platform), n.Platform)
		}},
	{"not allowed", always,
		func(d *demand, n *node) bool { return n.Barred[d.stack] && !d.stays },
		func(_ *demand, n *node) string { return "the policy source does not let its source use " + n.name() }},
	{"local data elsewhere", func(d *demand) bool { return d.home != "" },
		func(d *demand, n *node) bool { return d.home != n.ID },
		func(d *demand, _ *node) string { return "its local data is on " + d.homeName }},
	{"host port in use", func(d *demand) bool { return len(d.ports) > 0 },
		func(d *demand, n *node) bool { _, by := n.portConflict(d); return by != "" },
		func(d *demand, n *node) string {
			p, by := n.portConflict(d)
			return fmt.Sprintf("port %s is published by %s", PortKey(p), by)
		}},
	{"max_replicas_per_node reached", func(d *demand) bool { return d.spec.Placement.MaxPerNode > 0 },
		func(d *demand, n *node) bool { return int(n.replicas) >= d.spec.Placement.MaxPerNode },
		func(d *demand, n *node) string {
			return fmt.Sprintf("%s runs %d, and max_replicas_per_node is %d", n.name(), n.replicas,
				d.spec.Placement.MaxPerNode)
		}},
	{"insufficient CPU", func(d *demand) bool { return d.cpu > 0 },
		func(d *demand, n *node) bool { return d.cpu > n.freeCPU },
		func(d *demand, n *node) string {
			return fmt.Sprintf("needs %s CPUs, %s free", d.cpu, max(0, n.freeCPU))
		}},
	{"insufficient memory", func(d *demand) bool { return d.memory > 0 },
		func(d *demand, n *node) bool { return d.memory > n.freeMemory },
		func(d *demand, n *node) string {
			return fmt.Sprintf("needs %s of memory, %s free", d.memory, roundDown(n.freeMemory))
		}},
	{"insufficient generic resources", func(d *demand) bool { return len(d.generic) > 0 },
		func(d *demand, n *node) bool { return n.missingResource(d.generic) != nil },
		func(d *demand, n *node) string {
			a := n.missingResource(d.generic)
			return fmt.Sprintf("needs %d %s, %d free", a.n, a.kind, max(0, n.Generic[a.kind]-n.generic[a.kind]))
		}},
	affinityFilter,
	antiAffinityFilter,
}

// The filters before homeFilter are static: their results do not change when tasks are placed,
// and are the same for all services with the same constraints, platforms and allowed nodes.
const (
	constraintFilter = 1
	platformFilter   = 2
	homeFilter       = 4
	memoryFilter     = 8
	staticFilters    = homeFilter
)

// platformMismatch describes the required platform if it differs from the node's, or returns "".
func platformMismatch(d *demand, platform string) string {
	for i := range d.spec.Containers {
		if p := d.spec.Containers[i].Platform; p != "" && !samePlatform(p, platform) {
			return "the service requires " + p
		}
	}
	matches := func(p string) bool { return samePlatform(p, platform) }
	if len(d.platforms) > 0 && !slices.ContainsFunc(d.platforms, matches) {
		return "the image is for " + strings.Join(d.platforms, ", ")
	}
	return ""
}

func samePlatform(want, have string) bool {
	wantOS, wantArch, wantKnown := strings.Cut(want, "/")
	haveOS, haveArch, haveKnown := strings.Cut(have, "/")
	wantArch, _, _ = strings.Cut(wantArch, "/")
	haveArch, _, _ = strings.Cut(haveArch, "/")
	isUnknown := !wantKnown || !haveKnown
	return isUnknown || (wantOS == haveOS && wantArch == haveArch)
}

func (n *node) name() string { return cmp.Or(n.Name, n.Hostname, n.ID) }

// portConflict returns the first of the ports that another service publishes on the node, and that
// service. by is empty if all are free.
func (n *node) portConflict(d *demand) (p manifest.Port, by string) {
	for _, p := range d.ports {
		for _, h := range n.ports[p] {
			if h.service != d.service && !slices.Contains(d.donors, h.service) {
				return p, h.service
			}
		}
	}
	return p, ""
}

// missingResource returns the first generic resource of which the node has too little, or nil.
func (n *node) missingResource(generic []amount) *amount {
	for i, a := range generic {
		if a.n > n.Generic[a.kind]-n.generic[a.kind] {
			return &generic[i]
		}
	}
	return nil
}

// Terms are the static requirements of a service: availability, constraints and platform.
type Terms struct{ d demand }

// TermsOf parses the terms of a service. platforms is as in [Ask].
func TermsOf(spec *manifest.Service, platforms []string) Terms {
	return Terms{demandOf(&Ask{Spec: spec, Platforms: platforms})}
}

// For returns the terms of a service, given as stack/service, including the nodes that its source may use.
func (t Terms) For(service string) Terms {
	t.d.stack, _, _ = strings.Cut(service, "/")
	return t
}

// Unfit returns why a running task must leave a node, or "" if it may stay. Like Swarm's constraint
// enforcer, it checks availability and constraints. A paused or stuck node keeps its tasks.
func (t Terms) Unfit(n *Node) string {
	at := &node{Node: *n}
	for _, f := range filters[:platformFilter] {
		if !n.Availability.Keeps() && f.refuses(&t.d, at) {
			return f.why(&t.d, at)
		}
	}
	return ""
}

// Eligible reports whether a global service gets a task on the node. That task may still have to
// wait for resources.
func (t Terms) Eligible(n *Node) bool {
	at := &node{Node: *n}
	return !slices.ContainsFunc(filters[:staticFilters], func(f filter) bool { return f.refuses(&t.d, at) })
}

// Refusal returns why none of the nodes is eligible, or "" if one is.
func (t Terms) Refusal(nodes []*Node) string {
	var refused tally
	for _, n := range nodes {
		at := &node{Node: *n}
		f := slices.IndexFunc(filters[:staticFilters], func(f filter) bool { return f.refuses(&t.d, at) })
		if f < 0 {
			return ""
		}
		refused.add(f, &t.d, at)
	}
	return refused.summary(len(nodes))
}

// tally counts refusals.
type tally struct {
	n       [len(filters)]int
	example [len(filters)]string
	// memory and mostFree describe the refusals for lack of memory.
	memory, mostFree manifest.Bytes
	// distance is that of the node in the example for constraints.
	distance int
}

func (t *tally) add(f int, d *demand, n *node) {
	if f == memoryFilter {
		t.memory, t.mostFree = d.memory, max(t.mostFree, n.freeMemory)
	}
	t.n[f]++
	isExample := t.n[f] == 1
	if f == constraintFilter {
		if distance := d.distanceTo(n); isExample || distance < t.distance {
			t.distance = distance
			isExample = true
		}
	}
	if isExample {
		t.example[f] = filters[f].why(d, n)
	}
}

// distanceTo measures how far a node is from meeting the constraints. Labels count least, because one command sets them.
func (d *demand) distanceTo(n *node) (distance int) {
	if !d.spec.MayRunOn(n.name()) {
		return 1 << 30
	}
	for i := range d.constraints {
		switch {
		case manifest.Unmet(d.constraints[i:i+1], &n.Facts) == nil:
		case strings.Contains(d.spec.Placement.Constraints[i], ".labels."):
			distance++
		default:
			distance += len(d.constraints)
		}
	}
	return distance
}

// String lists the filters with their counts and an example of each.
func (t *tally) String() string {
	var parts []string
	for f, n := range t.n {
		if n > 0 {
			parts = append(parts, fmt.Sprintf("%s on %d (%s)", filters[f].name, n, t.example[f]))
		}
	}
	return strings.Join(parts, ", ")
}

// summary is the refusal for a task that fits on none of the nodes.
func (t *tally) summary(nodes int) string {
	if nodes == 0 {
		return "the cluster has no nodes"
	}
	if nodes == 1 {
		return t.reason()
	}
	if t.n[memoryFilter] == nodes {
		return fmt.Sprintf("no node has the %s of memory that it reserves (most free: %s)", t.memory, roundDown(t.mostFree))
	}
	return fmt.Sprintf("0 of %d nodes fit: %s", nodes, t)
}

// roundDown formats an amount of memory with at most one decimal.
func roundDown(b manifest.Bytes) string {
	const mebi, gibi = 1 << 20, 1 << 30
	switch {
	case b >= gibi:
		return strings.TrimSuffix(fmt.Sprintf("%d.%d", b/gibi, b%gibi*10/gibi), ".0") + "GiB"
	case b >= mebi:
		return fmt.Sprintf("%dMiB", b/mebi)
	}
	return max(0, b).String()
}

// reason explains the refusal of a single node.
func (t *tally) reason() string {
	at := slices.IndexFunc(t.n[:], func(n int) bool { return n > 0 })
	return t.example[at]
}
