// Package endpoints selects the tasks that receive traffic. DNS, virtual IPs and published ports
// all use it, so they agree with each other.
//
// [Services] combines the replicated state with what one node observes itself. [Ready] and
// [Resolve] choose among the tasks of a service, and [Publish] decides which host ports the node
// opens. The package is pure.
package endpoints

import (
	"net/netip"
	"slices"
	"strconv"

	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Observer is the node that backends are selected for.
type Observer struct {
	Node string
	// Reports are the node's current reports by task ID. They may be ahead of the Raft log.
	Reports map[string]state.Report
	// Avoid lists the nodes that it cannot reach. Their tasks are used only if no other is left.
	Avoid []string
}

// fitness orders tasks by how likely they are to answer.
type fitness int

const (
	excluded fitness = iota
	created          // about to start or restart
	unhealthy
	starting
	ready
)

// Task is a candidate for traffic. It points into the view and must not be modified.
type Task struct {
	*state.Task
	Manifest *manifest.Service
	Machine  string // see [MachineOf]
	// IsAwaited is set while the new connections of a [state.Gap] wait for the task.
	IsAwaited bool

	fitness    fitness
	avoided    bool
	failsCheck bool // it runs, has no readiness check, and its health check has failed
	isClosed   bool // it listens on none of its published ports

	sockets        *state.Sockets
	keeps          state.Traffic // although it was told to stop
	listensNowhere bool
	isCandidate    bool // it should run, and its node is not lost
}

// ListensNowhere reports whether the task is known to have no open port yet.
func (t Task) ListensNowhere() bool { return t.listensNowhere }

// Addr returns the task's address on a network, or the zero Addr if it has none.
func (t Task) Addr(network string) netip.Addr {
	if t.Manifest != nil && t.Manifest.DNS.Network != "" { // nothing listens on the address of such a task
		return netip.Addr{}
	}
	addr, _ := netip.ParseAddr(t.Addrs[network])
	return addr
}

// Service is a service with its tasks on all nodes. It points into the view and must not be modified.
type Service struct {
	*state.Service
	Key      string
	Manifest *manifest.Service // the target spec
	Tasks    []Task            // sorted by ID
	// IsIsolated is set while only its own stack may reach the service, because data is being loaded.
	IsIsolated bool
	// IsReplaced is set if it has left Git, and was stopped for a successor.
	IsReplaced bool

	former  change.Former
	yielded []string // virtual IPs that lead to another service
}

// Services returns all services as the observer sees them, sorted by key.
func Services(v *state.View, o Observer) []Service {
	keys := make(map[string]bool, v.Services.Len())
	for key := range v.Services.All() {
		keys[key] = true
	}
	for _, t := range v.Tasks.All() {
		keys[t.Value.Key()] = true
	}
	out := make([]Service, 0, len(keys))
	for _, key := range state.Keys(keys) {
		if s := Find(v, o, key); s.Manifest != nil {
			out = append(out, s)
		}
	}
	shareAddresses(v, out)
	return out
}

// Find returns one service. Its Manifest is nil if the service does not exist.
func Find(v *state.View, o Observer, key string) Service {
	s := Service{Key: key, IsIsolated: IsIsolated(v, key)}
	if e := v.Services.Ref(key); e != nil {
		s.Service, s.Manifest = &e.Value, enforcedSpec(v, key, e.Value.Target)
	} else {
		s.Service = &state.Service{}
	}
	for id, e := range v.TasksOf(key) {
		spec := enforcedSpec(v, key, e.Value.Spec)
		if spec == nil {
			continue
		}
		if s.Manifest == nil {
			s.Manifest = spec
		}
		t := &v.Tasks.Ref(id).Value
		task := Task{Task: t, Manifest: spec, Machine: machineOf(v, t, spec), avoided: slices.Contains(o.Avoid, t.Node)}
		if report, logged, isCandidate := o.reportOf(v, s.Service, t); isCandidate {
			task.isCandidate = true
			task.fitness = rate(s.Service, t, &report, logged.Ready())
			task.failsCheck, task.isClosed = failsCheck(spec, &report), isClosed(spec, &report)
			if len(spec.Ports) == 0 && len(s.Manifest.Ports) > 0 { // it answers only until a task of the new spec does
				task.isClosed = true
			}
			task.setSockets(&report)
		}
		task.keeps = o.KeptBy(v, t)
		if s.IsIsolated {
			task.Manifest = isolate(spec)
		}
		s.Tasks = append(s.Tasks, task)
	}
	s.addFormer(v)
	s.IsReplaced = change.WasHandedOver(s.Service) && s.isLeaving(v)
	s.withhold(v)
	s.markAwaited(v)
	hasListener := slices.ContainsFunc(s.Tasks, func(t Task) bool { return t.fitness == ready && !t.listensNowhere })
	for i, t := range s.Tasks {
		if t.fitness == ready && t.listensNowhere && t.Done.IsZero() && hasListener && len(t.AwaitedPorts) == 0 {
			s.Tasks[i].fitness = starting
		}
	}
	return s
}

// withhold keeps traffic from the new tasks that have not answered, unless no other serves, and their rollout has
// stalled or may need a caller.
func (s Service) withhold(v *state.View) {
	isAdmitted := func(t Task) bool { return t.fitness == ready && !slices.Contains(s.Withheld, t.Gen) }
	isStalled := s.Step == state.StepPaused && !state.UndoOf(v, s.Key, s.Service).IsPending()
	if len(s.Withheld) == 0 || (isStalled || s.AwaitsCaller) && !slices.ContainsFunc(s.Tasks, isAdmitted) {
		return
	}
	for i, t := range s.Tasks {
		if !isAdmitted(t) {
			s.Tasks[i].fitness = min(t.fitness, starting)
		}
	}
}

// reportOf returns the newest report of a task that may get traffic, and the one in the Raft log.
func (o Observer) reportOf(v *state.View, svc *state.Service, t *state.Task) (newest, logged state.Report, ok bool) {
	if t.Desired != state.DesiredRun || slices.Contains(svc.Aside, t.Spec) {
		return newest, logged, false
	}
	e, _ := v.Reports.Get(t.ID)
	if t.Node == o.Node {
		return o.Reports[t.ID], e.Value, true
	}
	n := v.Nodes.Ref(t.Node)
	return e.Value, e.Value, n != nil && n.Value.Gone == nil
}

func failsCheck(spec *manifest.Service, r *state.Report) bool {
	hasFailed := r.Health == state.HealthUnhealthy || r.Reason.Cause.Code == state.CauseNeverPassed
	return r.Running() && hasFailed &&
		!slices.ContainsFunc(spec.Containers, func(c manifest.Container) bool { return c.Readiness != nil })
}

func isClosed(spec *manifest.Service, r *state.Report) bool {
	return r.Sockets != nil && len(spec.Ports) > 0 && !slices.ContainsFunc(spec.Ports, func(p manifest.Port) bool {
		return slices.Contains(r.Sockets.Open, strconv.Itoa(int(p.Target))+"/"+p.Proto())
	})
}

// rate returns the fitness of a task. A local task is ready only if the Raft log and the node agree.
func rate(svc *state.Service, t *state.Task, report *state.Report, isLoggedReady bool) fitness {
	switch {
	case svc.Balanced && report.Phase == state.PhaseComplete:
		return excluded
	case report.Ready() && isLoggedReady:
		return ready
	case !svc.Balanced:
		return excluded
	case report.Phase == state.PhaseCreated, report.Phase == state.PhaseWaiting:
		return created
	case !report.Running():
		return excluded
	case report.Health == state.HealthUnhealthy:
		return unhealthy
	case report.Health == state.HealthUnready && !t.Done.IsZero():
		return excluded // it was ready before and now asks for no traffic
	}
	return starting
}

// Ready returns the ready tasks.
func Ready(tasks []Task) []Task { return fittest(tasks, ready) }

// Resolve returns the tasks behind a name or virtual IP: the ready ones, or else those that are
// starting, then unhealthy ones, then those about to start. A service that is not
// [state.Service.Balanced] resolves to ready tasks only.
func Resolve(tasks []Task) []Task { return fittest(tasks, created) }

func fittest(tasks []Task, least fitness) []Task {
	var out []Task
	best := excluded
	for _, t := range tasks {
		if t.fitness < least {
			continue
		}
		score := t.fitness
		if !t.avoided {
			score += ready
		}
		if score > best {
			out, best = out[:0], score
		}
		if score == best {
			out = append(out, t)
		}
	}
	return out
}

// Filter returns the tasks that keep accepts.
func Filter(tasks []Task, keep func(Task) bool) []Task {
	return slices.DeleteFunc(slices.Clone(tasks), func(t Task) bool { return !keep(t) })
}

// Addrs returns the addresses that the tasks have on a network.
func Addrs(tasks []Task, network string) []netip.Addr {
	var out []netip.Addr
	for _, t := range tasks {
		if addr := t.Addr(network); addr.IsValid() {
			out = append(out, addr)
		}
	}
	return out
}
