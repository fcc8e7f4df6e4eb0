package teams

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

const (
	loadTimeout = 5 * time.Second
	// cpuWindow is the period over which CPU use is measured.
	cpuWindow = time.Second
	gibibyte  = 1 << 30
)

// serveLoads measures the tasks of this node.
func (n *node) serveLoads(ctx context.Context, _ api.Reader, _ struct{}) ([]api.TaskLoad, error) {
	all := func(string) bool { return true }
	first, err := n.Worker.Samples(ctx, all)
	if err != nil {
		return nil, err
	}
	if !ctxtime.Sleep(ctx, cpuWindow) {
		return nil, ctx.Err()
	}
	second, err := n.Worker.Samples(ctx, all)
	return taskLoads(first, second), err
}

func taskLoads(first, second []worker.Sample) []api.TaskLoad {
	earlier := map[string]*worker.Sample{}
	for i := range first {
		earlier[first[i].Task+"/"+first[i].Name] = &first[i]
	}
	loads := map[string]api.TaskLoad{}
	for i := range second {
		s := &second[i]
		load, ok := loads[s.Task]
		if !ok {
			load = api.TaskLoad{Task: s.Task, Cores: new(0.0)}
		}
		var cores *float64
		if was := earlier[s.Task+"/"+s.Name]; was != nil && was.StartedAt.Equal(s.StartedAt) && s.Time.After(was.Time) {
			cores = new(max(0, float64(s.CPU-was.CPU)/float64(s.Time.Sub(was.Time))))
		}
		load.Cores, load.Memory = sum(load.Cores, cores), load.Memory+s.WorkingSet
		loads[s.Task] = load
	}
	out := []api.TaskLoad{}
	for _, task := range state.Keys(loads) {
		out = append(out, loads[task])
	}
	return out
}

// sum returns nil if either value is unknown.
func sum[T int64 | float64](a, b *T) *T {
	if a == nil || b == nil {
		return nil
	}
	return new(*a + *b)
}

// measurements holds what the nodes have answered.
type measurements struct {
	loads   map[string]api.TaskLoad // by task
	failed  map[string]bool         // nodes by ID
	volumes []api.VolumeInfo
	sizes   []api.VolumeSize
}

func isLive(t *state.Task) bool { return t.Node != "" && t.Ended.IsZero() }

func (n *node) serveUsage(ctx context.Context, r api.Reader, _ struct{}) (api.UsageReport, error) {
	v, nodes := n.View(), map[string]bool{}
	for _, e := range v.Tasks.All() {
		if isLive(&e.Value) && r.Sees(e.Value.Stack) {
			nodes[e.Value.Node] = true
		}
	}
	loadCtx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()
	local := func() ([]api.TaskLoad, error) { return n.serveLoads(loadCtx, r, struct{}{}) }
	m := measurements{loads: map[string]api.TaskLoad{}, failed: map[string]bool{}}
	var errs []string
	for _, a := range peer.Ask(loadCtx, n.Peers, v, state.Keys(nodes), api.ListTaskLoads, struct{}{}, local) {
		if a.Err != nil {
			m.failed[a.ID], errs = true, append(errs, fmt.Sprintf("node %s: %v", a.Name, a.Err))
		}
		for _, load := range a.Value {
			if t, _ := v.Tasks.Get(load.Task); t.Value.Node == a.ID {
				m.loads[load.Task] = load
			}
		}
	}
	var err error
	if m.volumes, err = r.Volumes(); err != nil {
		return api.UsageReport{}, err
	}
	if m.sizes, err = n.volumeSizes(ctx, r, api.StackQuery{}); err != nil {
		return api.UsageReport{}, err
	}
	out := summarize(v, r.Sees, m)
	out.Errors = append(errs, out.Errors...)
	return out, nil
}

func nothing() api.Consumption {
	return api.Consumption{Cores: new(0.0), Memory: new(int64(0)), Disk: new(int64(0))}
}

func plus(a, b api.Consumption) api.Consumption {
	return api.Consumption{
		Tasks: a.Tasks + b.Tasks, ReservedCores: a.ReservedCores + b.ReservedCores,
		ReservedMemory: a.ReservedMemory + b.ReservedMemory,
		Cores:          sum(a.Cores, b.Cores), Memory: sum(a.Memory, b.Memory), Disk: sum(a.Disk, b.Disk),
		Cost: sum(a.Cost, b.Cost),
	}
}

// cost returns nil without prices, or if a resource with a price was not measured.
func cost(c api.Consumption, p team.Prices) *float64 {
	isUnknown := (p.CPU > 0 && c.Cores == nil) || (p.Memory > 0 && c.Memory == nil) || (p.Disk > 0 && c.Disk == nil)
	if p.CPU+p.Memory+p.Disk == 0 || isUnknown {
		return nil
	}
	total := 0.0
	if p.CPU > 0 {
		total += p.CPU * max(c.ReservedCores, *c.Cores)
	}
	if p.Memory > 0 {
		total += p.Memory * float64(max(c.ReservedMemory, *c.Memory)) / gibibyte
	}
	if p.Disk > 0 {
		total += p.Disk * float64(*c.Disk) / gibibyte
	}
	return &total
}

func taskConsumption(v *state.View, t *state.Task, m measurements) api.Consumption {
	c := nothing()
	c.Tasks = 1
	spec, _ := v.Specs.Get(t.Spec)
	for i := range spec.Value.Service.Containers {
		r := &spec.Value.Service.Containers[i].Resources
		c.ReservedCores += float64(r.ReserveCPU) / 1e9
		c.ReservedMemory += int64(r.ReserveMemory)
	}
	if load, ok := m.loads[t.ID]; ok {
		c.Cores, c.Memory = load.Cores, &load.Memory
	} else if m.failed[t.Node] { // otherwise its node has no running container of it
		c.Cores, c.Memory = nil, nil
	}
	return c
}

// byStack returns the consumption of each visible stack, and why volumes have no size.
func byStack(v *state.View, sees func(string) bool, m measurements) (stacks map[string]api.Consumption, errs []string) {
	stacks = map[string]api.Consumption{}
	add := func(stack string, c api.Consumption) {
		if before, ok := stacks[stack]; ok {
			c = plus(before, c)
		}
		if sees(stack) {
			stacks[stack] = c
		}
	}
	for name := range v.Stacks.All() {
		add(name, nothing())
	}
	for _, e := range v.Tasks.All() {
		if isLive(&e.Value) {
			add(e.Value.Stack, taskConsumption(v, &e.Value, m))
		}
	}
	for _, vol := range m.volumes {
		if vol.Kind == manifest.MountBind {
			continue
		}
		c, why := nothing(), "its storage cannot be measured"
		c.Disk = nil
		if i := slices.IndexFunc(m.sizes, func(s api.VolumeSize) bool { return s.Key == vol.Key }); i >= 0 {
			if why = m.sizes[i].Error; why == "" {
				c.Disk = &m.sizes[i].Bytes
			}
		}
		if add(vol.Stack, c); why != "" {
			errs = append(errs, fmt.Sprintf("volume %s of stack %s: %s", vol.Name, vol.Stack, why))
		}
	}
	return stacks, errs
}

func summarize(v *state.View, sees func(string) bool, m measurements) api.UsageReport {
	teams, _ := team.Published.Get(v, "")
	stacks, errs := byStack(v, sees, m)
	sources := map[string]api.SourceUsage{}
	for _, name := range state.Keys(stacks) {
		c, source := stacks[name], team.ScopeOfStack(v, name).Source
		c.Cost = cost(c, teams.Value.Prices)
		s, known := sources[source]
		s.Source, s.Stacks = source, append(s.Stacks, api.StackUsage{Stack: name, Consumption: c})
		if known {
			c = plus(s.Consumption, c)
		}
		s.Consumption = c
		sources[source] = s
	}
	isPartial := map[string]bool{"": true}
	for name, e := range v.Stacks.All() {
		if !sees(name) {
			isPartial[team.Of(e.Value.Source)] = true
		}
	}
	out := api.UsageReport{Sources: []api.SourceUsage{}, Prices: teams.Value.Prices, Errors: errs}
	nodes := nodes.TeamNodes(v)
	for _, name := range state.Keys(sources) {
		s, limits := sources[name], teams.Value.Of(name)
		if !isPartial[name] && limits.Quota != (manifest.Quota{}) {
			taken := team.Total(limits.Holdings(v, name, nodes), "")
			s.Quota, s.QuotaTaken = limits.Quota, manifest.Quota{
				Tasks: int(taken.Tasks), CPU: manifest.CPU(taken.CPU), Memory: manifest.Bytes(taken.Memory),
			}
		}
		out.Sources = append(out.Sources, s)
	}
	return out
}
