package schedule_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// naive is what a board has to answer, by going over all nodes and all tasks for each ask.
type naive struct {
	nodes []schedule.Node
	quota manifest.Quota // of the stack s
	tasks []task
	fails map[[2]string]int // node, service
}

type task struct {
	node, service string
	spec          *manifest.Service
	leaving       bool
}

func (w *naive) sum(of func(task) int64) (n int64) {
	for _, t := range w.tasks {
		n += of(t)
	}
	return n
}

func when(is bool, n int64) int64 {
	if is {
		return n
	}
	return 0
}

func (w *naive) same(node, service string) int64 {
	return w.sum(func(t task) int64 { return when(t.node == node && t.service == service && !t.leaving, 1) })
}

// lasting says what does not depend on tasks.
func (w *naive) lasting(n *schedule.Node, a schedule.Ask) bool {
	for _, text := range a.Spec.Placement.Constraints {
		if c, err := manifest.ParseConstraint(text); err != nil || !c.Match(&n.Facts) {
			return false
		}
	}
	for _, c := range a.Spec.Containers {
		if c.Platform != "" && !strings.HasPrefix(c.Platform+"/", n.Platform+"/") {
			return false
		}
	}
	stays := a.Stays && (a.Home != "" || a.Node != "")
	return (n.Availability == schedule.Active || stays && n.Availability == schedule.Paused) && (len(a.Platforms) == 0 || slices.Contains(a.Platforms, n.Platform))
}

func (w *naive) takes(n *schedule.Node, a schedule.Ask) bool {
	r := a.Spec.Containers[0].Resources
	on := func(of func(manifest.Resources) int64) int64 {
		return w.sum(func(t task) int64 { return when(t.node == n.ID, of(t.spec.Containers[0].Resources)) })
	}
	lacks := func(want, has int64, of func(manifest.Resources) int64) bool { return want > 0 && want > has-on(of) }
	switch {
	case !w.lasting(n, a), a.Home != "" && a.Home != n.ID, a.Node != "" && a.Node != n.ID:
		return false
	case a.Spec.Placement.MaxPerNode > 0 && w.same(n.ID, a.Service) >= int64(a.Spec.Placement.MaxPerNode):
		return false
	case lacks(int64(r.ReserveCPU), int64(n.CPU), func(r manifest.Resources) int64 { return int64(r.ReserveCPU) }),
		lacks(int64(r.ReserveMemory), int64(n.Memory), func(r manifest.Resources) int64 { return int64(r.ReserveMemory) }),
		lacks(r.Generic["gpu"], n.Generic["gpu"], func(r manifest.Resources) int64 { return r.Generic["gpu"] }):
		return false
	}
	for _, p := range a.Spec.Ports {
		if slices.ContainsFunc(w.tasks, func(t task) bool { return t.node == n.ID && t.service != a.Service && slices.Contains(t.spec.Ports, p) }) {
			return false
		}
	}
	return true
}

// rank is what nodes are compared by.
func (w *naive) rank(n *schedule.Node, a schedule.Ask) []int64 {
	out := []int64{int64(w.fails[[2]string{n.ID, a.Service}])}
	var path []string
	for _, text := range a.Spec.Placement.Spread {
		s, err := manifest.ParseSpread(text)
		if err != nil {
			panic(err)
		}
		path = append(path, s.Branch(&n.Facts))
		count := int64(0)
		for i := range w.nodes {
			m, in := &w.nodes[i], true
			for l := range path {
				s, _ := manifest.ParseSpread(a.Spec.Placement.Spread[l])
				in = in && s.Branch(&m.Facts) == path[l]
			}
			if in && w.lasting(m, a) {
				count += w.same(m.ID, a.Service)
			}
		}
		out = append(out, count)
	}
	out = append(out, w.same(n.ID, a.Service))
	load := w.sum(func(t task) int64 { return when(t.node == n.ID && !t.leaving, 1) })
	if a.Spec.Placement.Pack {
		part := func(whole int64, of func(manifest.Resources) int64) int64 {
			return max(0, min(1000, w.sum(func(t task) int64 { return when(t.node == n.ID, of(t.spec.Containers[0].Resources)) })*1000/whole))
		}
		load = -part(int64(n.CPU), func(r manifest.Resources) int64 { return int64(r.ReserveCPU) }) -
			part(int64(n.Memory), func(r manifest.Resources) int64 { return int64(r.ReserveMemory) })
	}
	return append(out, load, when(!slices.Contains(n.Images, a.Spec.Containers[0].Image), 1))
}

func (w *naive) place(a schedule.Ask) string {
	own := slices.Clone(w.tasks)
	defer func() { w.tasks = own }()
	for _, h := range a.Instead {
		at := slices.IndexFunc(w.tasks, func(t task) bool {
			return t.node == h.Node && t.service == a.Service && t.spec == h.Spec && t.leaving == h.Leaving
		})
		w.tasks = slices.Delete(slices.Clone(w.tasks), at, at+1)
	}
	of := func(t task) bool { return strings.HasPrefix(t.service, "s/") && strings.HasPrefix(a.Service, "s/") }
	r, q := a.Spec.Containers[0].Resources, w.quota
	if of(task{service: a.Service}) {
		tasks := w.sum(func(t task) int64 { return when(of(t) && !t.leaving, 1) })
		gone := func(node string) bool {
			return slices.ContainsFunc(w.nodes, func(n schedule.Node) bool { return n.ID == node && n.Availability == schedule.Gone })
		}
		cpu := w.sum(func(t task) int64 {
			return when(of(t) && !(t.leaving && gone(t.node)), int64(t.spec.Containers[0].Resources.ReserveCPU))
		})
		if q.Tasks > 0 && tasks >= int64(q.Tasks) || q.CPU > 0 && r.ReserveCPU > 0 && cpu+int64(r.ReserveCPU) > int64(q.CPU) {
			return ""
		}
	}
	best := -1
	for i := range w.nodes {
		if w.takes(&w.nodes[i], a) && (best < 0 || slices.Compare(w.rank(&w.nodes[i], a), w.rank(&w.nodes[best], a)) < 0) {
			best = i
		}
	}
	if best < 0 {
		return ""
	}
	return w.nodes[best].ID
}

func drawSpec(t *rapid.T) *manifest.Service {
	c := manifest.Container{
		Image: rapid.SampledFrom([]string{"a", "b"}).Draw(t, "image"), Platform: rapid.SampledFrom([]string{"", "", "", "linux/amd64", "linux/arm64/v8"}).Draw(t, "wants"),
		Resources: manifest.Resources{ReserveCPU: manifest.CPU(rapid.IntRange(0, 3).Draw(t, "reserve cpu")), ReserveMemory: manifest.Bytes(rapid.IntRange(0, 3).Draw(t, "reserve memory"))},
	}
	if rapid.IntRange(0, 4).Draw(t, "generic") == 0 {
		c.Resources.Generic = map[string]int64{"gpu": 1}
	}
	spec := &manifest.Service{Containers: []manifest.Container{c}}
	if rapid.IntRange(0, 3).Draw(t, "publishes") == 0 {
		spec.Ports = []manifest.Port{{Published: 80, Target: 80, Protocol: "tcp"}}
	}
	spec.Placement = manifest.Placement{
		Constraints: rapid.SliceOfN(rapid.SampledFrom([]string{"node.labels.zone==a", "node.labels.rack!=1", "node.role==worker", "node.id!=n00"}), 0, 1).Draw(t, "constraints"),
		Spread:      rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"node.labels.zone", "node.labels.rack"}), 0, 2, rapid.ID).Draw(t, "spread"),
		MaxPerNode:  rapid.SampledFrom([]int{0, 0, 0, 1, 2}).Draw(t, "max"),
		Pack:        rapid.IntRange(0, 2).Draw(t, "pack") == 0,
	}
	return spec
}

func drawNodes(t *rapid.T) []schedule.Node {
	var nodes []schedule.Node
	for i := range rapid.IntRange(0, 9).Draw(t, "nodes") {
		n := schedule.Node{
			CPU: manifest.CPU(rapid.IntRange(1, 12).Draw(t, "cpu")), Memory: manifest.Bytes(rapid.IntRange(1, 12).Draw(t, "memory")),
			Availability: rapid.SampledFrom([]schedule.Availability{"", "", "", "", schedule.Paused, schedule.Drains, schedule.Gone}).Draw(t, "availability"),
			Images:       rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"a", "b"}), 0, 2, rapid.ID).Draw(t, "images"),
		}
		n.ID, n.Platform = fmt.Sprintf("n%02d", i), rapid.SampledFrom([]string{"linux/amd64", "linux/amd64", "linux/arm64"}).Draw(t, "platform")
		n.Worker = rapid.Bool().Draw(t, "worker")
		n.Labels = map[string]string{"zone": rapid.SampledFrom([]string{"", "a", "b"}).Draw(t, "zone"), "rack": rapid.SampledFrom([]string{"1", "2"}).Draw(t, "rack")}
		if rapid.Bool().Draw(t, "gpus") {
			n.Generic = map[string]int64{"gpu": 2}
		}
		nodes = append(nodes, n)
	}
	return nodes
}

// A board answers what going over all nodes for each ask would answer, whatever was taken and released before, and a task never lands on a node that refuses it alone.
func TestPlaceIsAsTheNaiveOne(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := &naive{nodes: drawNodes(t), fails: map[[2]string]int{}}
		w.quota = manifest.Quota{Tasks: rapid.SampledFrom([]int{0, 0, 5}).Draw(t, "quota"), CPU: manifest.CPU(rapid.SampledFrom([]int{0, 0, 8}).Draw(t, "cpu quota"))}
		o := schedule.Options{Quotas: map[string]manifest.Quota{"s": w.quota}}
		b := schedule.NewBoard(w.nodes, o)
		services := []string{"s/web", "s/api", "z/db"}
		specs := map[string][]*manifest.Service{}
		for _, s := range services {
			specs[s] = []*manifest.Service{drawSpec(t), drawSpec(t)}
		}
		for range rapid.IntRange(1, 25).Draw(t, "steps") {
			service := rapid.SampledFrom(services).Draw(t, "service")
			spec := rapid.SampledFrom(specs[service]).Draw(t, "spec")
			switch step := rapid.IntRange(0, 9).Draw(t, "step"); {
			case step == 0 && len(w.nodes) > 0:
				n := rapid.SampledFrom(w.nodes).Draw(t, "where").ID
				w.fails[[2]string{n, service}]++
				b.Fail(n, service, 1)
			case step == 1 && len(w.tasks) > 0:
				at := rapid.IntRange(0, len(w.tasks)-1).Draw(t, "which")
				if old := w.tasks[at]; !old.leaving {
					b.Release(old.node, old.service, old.spec)
					w.tasks = slices.Delete(w.tasks, at, at+1)
				}
			case step == 2 && len(w.nodes) > 0:
				n := rapid.SampledFrom(w.nodes).Draw(t, "where").ID
				if !slices.ContainsFunc(w.tasks, func(o task) bool { return o.node == n && len(o.spec.Ports)*len(spec.Ports) > 0 && o.service != service }) {
					b.ReserveLeaving(n, service, spec)
					w.tasks = append(w.tasks, task{n, service, spec, true})
				}
			default:
				a := schedule.Ask{Service: service, Spec: spec}
				a.Platforms = rapid.SampledFrom([][]string{nil, nil, nil, {"linux/amd64"}}).Draw(t, "image has")
				a.Stays = rapid.Bool().Draw(t, "stays")
				switch rapid.IntRange(0, 7).Draw(t, "kind") {
				case 0:
					a.Home = rapid.SampledFrom([]string{"n00", "n01", "n99"}).Draw(t, "home")
				case 1:
					a.Node = rapid.SampledFrom([]string{"n00", "n01", "n99"}).Draw(t, "only")
				case 2:
					if at := slices.IndexFunc(w.tasks, func(t task) bool { return t.service == service }); at >= 0 {
						a.Instead = []schedule.Held{{Node: w.tasks[at].node, Spec: w.tasks[at].spec, Leaving: w.tasks[at].leaving}}
					}
				}
				for range rapid.IntRange(1, 6).Draw(t, "n") {
					want, got := w.place(a), b.Place(a)
					if got.Node != want || (got.Node == "") == (got.Refusal == "") {
						t.Fatalf("%+v of %+v: %+v, want %q", a, *spec, got, want)
					}
					if got.Node == "" {
						break
					}
					alone(t, w, a, got.Node)
					b.Take(got.Node, service, spec)
					w.tasks = append(w.tasks, task{got.Node, service, spec, false})
				}
			}
		}
	})
}

// alone asks the node that a task goes to as if there were no other.
func alone(t *rapid.T, w *naive, a schedule.Ask, node string) {
	at := slices.IndexFunc(w.nodes, func(n schedule.Node) bool { return n.ID == node })
	b := schedule.NewBoard(w.nodes[at:at+1], schedule.Options{})
	for _, old := range w.tasks {
		switch {
		case old.leaving:
			b.ReserveLeaving(old.node, old.service, old.spec)
		default:
			b.Take(old.node, old.service, old.spec)
		}
	}
	if p := b.Place(a); p.Node != node {
		t.Fatalf("placed on %s, which refuses it alone: %s", node, p.Refusal)
	}
}
