package measure

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/service/autoscale"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Each node keeps one day of per-minute peaks for each container of a service: 12 KiB each.
const (
	usageInterval = 10 * time.Second
	usageMinutes  = 24 * 60
)

// usage is the resource history of this node's containers.
type usage struct {
	mu sync.Mutex
	of map[containerKey]*history
}

// containerKey identifies a container across all tasks of a service.
type containerKey struct{ stack, service, container string }

// history is a ring buffer of the minutes in which a container ran.
type history struct {
	minutes []minute
	next    int       // index of the next minute
	since   time.Time // start of the current minute
}

// minute holds one minute's peak usage in millicores and KiB.
type minute struct{ cpu, memory uint32 }

// add records a sample.
func (h *history) add(at time.Time, m minute) {
	if len(h.minutes) > 0 && at.Sub(h.since) < time.Minute {
		last := &h.minutes[(h.next+len(h.minutes)-1)%len(h.minutes)]
		last.cpu, last.memory = max(last.cpu, m.cpu), max(last.memory, m.memory)
		return
	}
	h.since = at
	if len(h.minutes) < usageMinutes {
		h.minutes = append(h.minutes, m)
		return
	}
	h.minutes[h.next] = m
	h.next = (h.next + 1) % usageMinutes
}

// used returns the 95th percentile and the peak.
func (h *history) used() autoscale.Used {
	of := func(value func(minute) uint32) (most, peak int64) {
		all := make([]uint32, len(h.minutes))
		for i, m := range h.minutes {
			all[i] = value(m)
		}
		slices.Sort(all)
		return int64(all[(len(all)*95+99)/100-1]), int64(all[len(all)-1])
	}
	cpu, cpuPeak := of(func(m minute) uint32 { return m.cpu })
	memory, memoryPeak := of(func(m minute) uint32 { return m.memory })
	return autoscale.Used{
		CPU:        manifest.CPU(cpu * 1e6),
		CPUPeak:    manifest.CPU(cpuPeak * 1e6),
		Memory:     manifest.Bytes(memory << 10),
		MemoryPeak: manifest.Bytes(memoryPeak << 10),
	}
}

// RunUsage is the controller that samples local containers.
func (mt *Meter) RunUsage(ctx context.Context, _ control.State) error {
	total := map[string]counter{} // CPU time by task and container
	periodic.Work{Name: "usage", Interval: usageInterval, Delay: usageInterval, Pause: usageInterval / 2}.Do(ctx, func(*state.View) {
		total = mt.sampleUsage(ctx, mt.View(), total)
	})
	return ctx.Err()
}

// sampleUsage records the usage since the previous CPU counters and returns the current ones.
func (mt *Meter) sampleUsage(ctx context.Context, view *state.View, before map[string]counter) map[string]counter {
	total := map[string]counter{}
	for id, t := range view.Tasks.All() {
		r, _ := view.Reports.Get(id)
		spec, known := view.Specs.Get(t.Value.Spec)
		if t.Value.Node != mt.cfg.ID || !known || !r.Value.Running() {
			continue
		}
		stats, err := mt.cfg.Worker.Usage(ctx, id, &spec.Value.Service, r.Value.Attempt)
		if err != nil { // the task just exited
			continue
		}
		for i, s := range stats {
			name := spec.Value.Service.Containers[i].Name
			if spec.Value.Service.Containers[i].InitContainer { // already exited, so its usage is unknown
				continue
			}
			key, now := id+" "+name, counter{s.CPUTotal.Seconds(), time.Now()}
			total[key] = now
			if was, seen := before[key]; seen && now.total >= was.total {
				cores := (now.total - was.total) / now.at.Sub(was.at).Seconds()
				mt.usage.add(containerKey{t.Value.Stack, t.Value.Service, name}, now.at, minute{
					uint32(cores * 1000),
					uint32(s.Memory >> 10),
				})
			}
		}
	}
	mt.usage.mu.Lock()
	defer mt.usage.mu.Unlock()
	maps.DeleteFunc(mt.usage.of, func(c containerKey, _ *history) bool {
		_, there := view.Services.Get(state.ServiceKey(c.stack, c.service))
		return !there
	})
	return total
}

func (u *usage) add(c containerKey, at time.Time, m minute) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.of[c] == nil {
		if u.of == nil {
			u.of = map[containerKey]*history{}
		}
		u.of[c] = &history{}
	}
	u.of[c].add(at, m)
}

// Usage returns the usage of a stack's containers across all nodes, with sizing advice.
func (mt *Meter) Usage(ctx context.Context, stack string) ([]api.ContainerUse, error) {
	view := mt.View()
	all := map[containerKey]api.ContainerUse{}
	combine := func(u api.ContainerUse) {
		key := containerKey{u.Stack, u.Service, u.Container}
		u.Used, u.Minutes = u.Used.Most(all[key].Used), max(u.Minutes, all[key].Minutes)
		all[key] = u
	}
	mt.usage.mu.Lock()
	for c, h := range mt.usage.of {
		if c.stack == stack {
			combine(api.ContainerUse{
				Stack:     c.stack,
				Service:   c.service,
				Container: c.container,
				Minutes:   len(h.minutes),
				Used:      h.used(),
			})
		}
	}
	mt.usage.mu.Unlock()
	for _, id := range mt.cfg.Peers.WithTasks(ctx, view, func(t state.Task) bool { return t.Stack == stack }) {
		remote, err := peer.Call(ctx, mt.cfg.Peers.Node(id), peer.Method((*api.Client).Usage), stack, nil) // never this node
		if err != nil {
			return nil, fmt.Errorf("query node %s: %w", id, err)
		}
		for _, u := range remote {
			combine(u)
		}
	}
	out := []api.ContainerUse{}
	for _, u := range all {
		svc, _ := view.Services.Get(state.ServiceKey(u.Stack, u.Service))
		spec, _ := view.Specs.Get(svc.Value.Target)
		at := slices.IndexFunc(spec.Value.Service.Containers, func(c manifest.Container) bool {
			return c.Name == u.Container
		})
		if at < 0 {
			continue
		}
		r := spec.Value.Service.Containers[at].Resources
		u.Has = manifest.Resources{
			ReserveCPU:    r.ReserveCPU,
			CPU:           r.CPU,
			ReserveMemory: r.ReserveMemory,
			Memory:        r.Memory,
		}
		u.Advice = manifest.Resources{}
		if u.Minutes >= api.AdviceAfter {
			u.Advice = autoscale.Size(u.Used, u.Has)
		}
		out = append(out, u)
	}
	slices.SortFunc(out, func(a, b api.ContainerUse) int {
		return cmp.Or(cmp.Compare(a.Service, b.Service), cmp.Compare(a.Container, b.Container))
	})
	return out, nil
}
