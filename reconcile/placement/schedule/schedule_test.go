package schedule_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Each file is one situation:
//
//	node NAME [platform=P] [memory=N] [cpu=N] [label=K:V]… [engine=K:V] [worker] [is=pause|drain|gone] [gpu=N] [image=REF]     a node
//	quota STACK [tasks=N] [memory=N] [cpu=N]
//	fail NODE SERVICE N          tasks of the service failed there
//	place SERVICE [n=N] [home=NODE] [only=NODE] [platform=P] [has=P] [memory=N] [cpu=N] [gpu=N] [port=N] [ip=A] [udp] [image=REF] [max=N] [instead=NODE] [stays] [pack]
//	      lines below: constraints, and preferences as `spread LABEL`
//	                             where a task goes, or why nowhere; it then counts as there. n: so many tasks, one after another
//	hold NODE SERVICE …          a task is there that leaves
//	evict SERVICE [only=NODE] …  where a task would have room if tasks left that were placed, each of the priority of its service, and which these are
//	priority SERVICE N [spare=N] [idle]
//	better SERVICE NODE …        where a task that is on the node would be spread more evenly
func TestPlace(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		s := situation{t: t, ranks: map[string]schedule.Evictable{}, options: schedule.Options{Quotas: map[string]manifest.Quota{}}}
		datadriven.RunTest(t, path, s.run)
	})
}

type situation struct {
	t       *testing.T
	options schedule.Options
	nodes   []schedule.Node
	board   *schedule.Board
	tasks   []schedule.Evictable
	ranks   map[string]schedule.Evictable // what is said of services
	d       *datadriven.TestData
}

func (s *situation) text(key string) string {
	for _, a := range s.d.CmdArgs[1:] {
		if a.Key == key {
			return strings.Join(a.Vals, ",")
		}
	}
	return ""
}

func (s *situation) number(key string) (n int) {
	if v := s.text(key); v != "" {
		if _, err := fmt.Sscan(v, &n); err != nil {
			s.t.Fatal(err)
		}
	}
	return n
}

func (s *situation) amounts() (cpu manifest.CPU, memory manifest.Bytes) {
	if c := s.text("cpu"); c != "" {
		if err := cpu.UnmarshalText([]byte(c)); err != nil {
			s.t.Fatal(err)
		}
	}
	if m := s.text("memory"); m != "" {
		if err := memory.UnmarshalText([]byte(m)); err != nil {
			s.t.Fatal(err)
		}
	}
	return cpu, memory
}

func (s *situation) labels(key string) map[string]string {
	out := map[string]string{}
	for _, a := range s.d.CmdArgs[1:] {
		if a.Key == key {
			k, v, _ := strings.Cut(a.Vals[0], ":")
			out[k] = v
		}
	}
	return out
}

func (s *situation) spec() *manifest.Service {
	cpu, memory := s.amounts()
	c := manifest.Container{Platform: s.text("platform"), Image: s.text("image"), Resources: manifest.Resources{ReserveMemory: memory, ReserveCPU: cpu}}
	if n := s.number("gpu"); n > 0 {
		c.Resources.Generic = map[string]int64{"gpu": int64(n)}
	}
	spec := &manifest.Service{Containers: []manifest.Container{c}}
	if p := s.number("port"); p != 0 {
		port := manifest.Port{Published: uint16(p), HostIP: s.text("ip")}
		if s.d.HasArg("udp") {
			port.Protocol = "udp"
		}
		spec.Ports = append(spec.Ports, port)
	}
	spec.Placement.MaxPerNode, spec.Placement.Pack = s.number("max"), s.d.HasArg("pack")
	for line := range strings.Lines(s.d.Input) {
		line = strings.TrimSpace(line)
		if label, ok := strings.CutPrefix(line, "spread "); ok {
			spec.Placement.Spread = append(spec.Placement.Spread, label)
		} else {
			spec.Placement.Constraints = append(spec.Placement.Constraints, line)
		}
	}
	return spec
}

func (s *situation) run(t *testing.T, d *datadriven.TestData) string {
	s.t, s.d = t, d
	if s.board == nil && d.Cmd != "node" && d.Cmd != "quota" {
		s.board = schedule.NewBoard(s.nodes, s.options)
	}
	name := ""
	if len(d.CmdArgs) > 0 {
		name = d.CmdArgs[0].Key
	}
	switch d.Cmd {
	case "node":
		s.node(name)
	case "quota":
		q := manifest.Quota{Tasks: s.number("tasks")}
		q.CPU, q.Memory = s.amounts()
		s.options.Quotas[name] = q
	case "fail":
		s.board.Fail(name, d.CmdArgs[1].Key, 5)
	case "hold":
		spec := s.spec()
		s.board.ReserveLeaving(name, d.CmdArgs[1].Key, spec)
		s.tasks = append(s.tasks, schedule.Evictable{Held: schedule.Held{Node: name, Spec: spec, Leaving: true}, Service: d.CmdArgs[1].Key})
	case "priority":
		e := schedule.Evictable{Serves: !d.HasArg("idle"), Spare: s.number("spare")}
		if _, err := fmt.Sscan(d.CmdArgs[1].Key, &e.Priority); err != nil {
			t.Fatal(err)
		}
		s.ranks[name] = e
	case "evict":
		return s.evict(name)
	case "better":
		spec := s.spec()
		to := s.board.Better(schedule.Ask{Service: name, Spec: spec}, schedule.Held{Node: d.CmdArgs[1].Key, Spec: spec})
		return cmp.Or(to, "nowhere") + "\n"
	case "place":
		ask := schedule.Ask{Service: name, Home: s.text("home"), Node: s.text("only"), Spec: s.spec(), Stays: d.HasArg("stays")}
		if p := s.text("has"); p != "" {
			ask.Platforms = strings.Split(p, ",")
		}
		if n := s.text("instead"); n != "" {
			ask.Instead = []schedule.Held{{Node: n, Spec: ask.Spec}}
		}
		var out []string
		for range max(1, s.number("n")) {
			p := s.board.Place(ask)
			if p.Node == "" {
				out = append(out, p.Refusal)
				break
			}
			for _, h := range ask.Instead {
				s.board.Release(h.Node, name, h.Spec)
			}
			s.board.Take(p.Node, name, ask.Spec)
			s.tasks = append(s.tasks, schedule.Evictable{Held: schedule.Held{Node: p.Node, Spec: ask.Spec}, Service: name})
			out = append(out, "on "+p.Node)
		}
		return strings.Join(out, "\n") + "\n"
	default:
		t.Fatalf("unknown command %s", d.Cmd)
	}
	return "ok\n"
}

func (s *situation) evict(service string) string {
	for i := range s.tasks {
		e := &s.tasks[i]
		r := s.ranks[e.Service]
		e.Priority, e.Serves, e.Spare = r.Priority, r.Serves, r.Spare
	}
	out := s.board.Evict(schedule.Ask{Service: service, Node: s.text("only"), Spec: s.spec()}, s.tasks)
	if out.Node == "" {
		return "nowhere\n"
	}
	text := "on " + out.Node
	for _, t := range out.Tasks {
		text += fmt.Sprintf(", without %s", s.tasks[t].Service)
	}
	if out.Short {
		text += ", which is more than it can spare"
	}
	return text + "\n"
}

func (s *situation) node(name string) {
	n := schedule.Node{Name: s.text("name"), CPU: 4e9, Memory: 8 << 30, Availability: map[string]schedule.Availability{
		"pause": schedule.Paused, "drain": schedule.Drains, "gone": schedule.Gone, "stuck": schedule.Stuck}[s.text("is")]}
	n.Facts = manifest.Facts{ID: name, Hostname: s.text("host"), Platform: "linux/amd64", Worker: s.d.HasArg("worker"), Labels: s.labels("label"), EngineLabels: s.labels("engine")}
	if p := s.text("platform"); p != "" {
		n.Platform = p
	}
	if g := s.number("gpu"); g > 0 {
		n.Generic = map[string]int64{"gpu": int64(g)}
	}
	if ref := s.text("image"); ref != "" {
		n.Images = []string{ref}
	}
	cpu, memory := s.amounts()
	if cpu > 0 {
		n.CPU = cpu
	}
	if memory > 0 {
		n.Memory = memory
	}
	s.nodes = append(s.nodes, n)
}
