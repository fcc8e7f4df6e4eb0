package monitor

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// statsTimeout bounds the wait for a node's counters.
const statsTimeout = 5 * time.Second

func (m *monitor) serveStats(ctx context.Context, r api.Reader, q api.StatsQuery) (api.Stats, error) {
	stackOfTask, _, _ := strings.Cut(q.Task, "/")
	if _, err := r.Stacks(cmp.Or(stackOfTask, q.Stack)); err != nil {
		return api.Stats{}, err
	}
	return gather(ctx, m.Host, q, r.Sees), nil
}

// Stats samples the selected containers on all nodes. The caller must check the scope.
func Stats(ctx context.Context, host feature.Host, q api.StatsQuery) api.Stats {
	return gather(ctx, host, q, func(string) bool { return true })
}

func gather(ctx context.Context, host feature.Host, q api.StatsQuery, sees func(stack string) bool) api.Stats {
	ctx, cancel := context.WithTimeout(ctx, statsTimeout)
	defer cancel()
	view := host.View()
	selected := func(task string) bool {
		stack, _, _ := strings.Cut(task, "/")
		t, _ := view.Tasks.Get(task)
		isOnNode := q.Node == "" || q.Node == t.Value.Node
		return isOnNode && sees(stack) && cmp.Or(q.Stack, stack) == stack && cmp.Or(q.Task, task) == task
	}
	nodes := append(host.Peers.WithTasks(ctx, view, func(t state.Task) bool { return selected(t.ID) }), host.ID)
	local := func() (out api.Stats, err error) {
		samples, err := localSamples(ctx, host, selected)
		for _, s := range samples {
			out.Containers = append(out.Containers, toStats(s))
		}
		return out, err
	}
	out := api.Stats{Containers: []api.ContainerStats{}, Errors: map[string]string{}}
	for _, a := range peer.Ask(ctx, host.Peers, view, nodes, api.GetStats, q, local) {
		for _, cause := range a.Value.Errors {
			a.Err = errors.Join(a.Err, errors.New(cause))
		}
		if a.Err != nil {
			out.Errors[a.Name] = a.Err.Error()
		}
		for _, c := range a.Value.Containers {
			// A node may report only its own tasks.
			if t, _ := view.Tasks.Get(c.Task); t.Value.Node == a.ID && selected(c.Task) {
				c.Stack, c.Service, c.Node = t.Value.Stack, t.Value.Service, a.ID
				out.Containers = append(out.Containers, c)
			}
		}
	}
	slices.SortFunc(out.Containers, func(a, b api.ContainerStats) int {
		return cmp.Or(cmp.Compare(a.Task, b.Task), cmp.Compare(a.Container, b.Container))
	})
	return out
}

// localSamples samples this node. Each interface is reported once, so that sums are correct.
func localSamples(ctx context.Context, host feature.Host, selected func(string) bool) ([]worker.Sample, error) {
	samples, err := host.Worker.Samples(ctx, selected)
	view := host.View()
	for i, s := range samples {
		task, _ := view.Tasks.Get(s.Task)
		spec := view.Specs.Ref(task.Value.Spec)
		if spec == nil || spec.Value.Service.NetworkMode != "" || s.Name != task.Value.Service {
			samples[i].Interfaces = nil
		}
	}
	return samples, err
}

func toStats(s worker.Sample) api.ContainerStats {
	out := api.ContainerStats{
		Task: s.Task, Container: s.Name, Attempt: s.Attempt, Started: s.StartedAt, Time: s.Time,
		CPUSeconds:          s.CPU.Seconds(),
		CPUUserSeconds:      s.CPUUser.Seconds(),
		CPUSystemSeconds:    s.CPUSystem.Seconds(),
		CPUThrottledSeconds: s.CPUThrottled.Seconds(),
		CPULimit:            float64(max(s.Limits.CPU, 0)) / 1e9,
		MemoryUsage:         s.Memory,
		MemoryWorkingSet:    s.WorkingSet,
		MemoryLimit:         int64(max(s.Limits.Memory, 0)),
		Pids:                s.Threads,
	}
	for _, i := range s.Interfaces {
		out.Interfaces = append(out.Interfaces, api.InterfaceStats(i))
	}
	for _, d := range s.Disks {
		out.Disks = append(out.Disks, api.DiskStats(d))
	}
	return out
}
