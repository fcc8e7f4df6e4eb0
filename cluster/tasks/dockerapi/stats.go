package dockerapi

import (
	"cmp"
	"fmt"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

const (
	statsInterval = time.Second
	// firstStatsInterval is shorter, because docker stats gives up after two seconds.
	firstStatsInterval = 250 * time.Millisecond
)

func (r *request) streamStats() error {
	c, err := r.findContainer()
	if err != nil {
		return err
	}
	isStream := r.FormValue("stream") == "" || r.flag("stream")
	previous, err := r.sample(c)
	if err != nil {
		return err
	}
	for wait := firstStatsInterval; ctxtime.Sleep(r.Context(), wait); wait = statsInterval {
		current, err := r.sample(c)
		if err != nil {
			return err
		}
		if current.CPUStats.CPUUsage.TotalUsage >= previous.CPUStats.CPUUsage.TotalUsage { // not restarted
			current.PreRead, current.PreCPUStats = previous.Read, previous.CPUStats
		}
		isRemoved := r.client.View().Tasks.Ref(c.task.ID) == nil
		if err := r.send(current); err != nil || !isStream || isRemoved {
			return err
		}
		previous = current
	}
	return nil
}

// sample returns zero counters for a container that is not running, as Docker does.
func (r *request) sample(c *instance) (*container.StatsResponse, error) {
	out := &container.StatsResponse{ID: c.id, Name: "/" + c.name, OSType: "linux"}
	node := r.node(c.task.Node)
	stats := r.client.cfg.Stats(r.Context(), api.StatsQuery{Task: c.task.ID})
	if cause := stats.Errors[node.name]; cause != "" {
		return nil, fmt.Errorf("read the stats of %s on node %s: %s", c.name, node.name, cause)
	}
	for i := range stats.Containers {
		if stats.Containers[i].Container == c.spec.Name {
			fillStats(out, &stats.Containers[i], node)
		}
	}
	return out, nil
}

func fillStats(out *container.StatsResponse, s *api.ContainerStats, n node) {
	nanos := func(seconds float64) uint64 { return uint64(seconds * float64(time.Second)) }
	out.Read, out.PidsStats.Current = s.Time, uint64(s.Pids)
	out.CPUStats = container.CPUStats{
		CPUUsage: container.CPUUsage{
			TotalUsage:        nanos(s.CPUSeconds),
			UsageInUsermode:   nanos(s.CPUUserSeconds),
			UsageInKernelmode: nanos(s.CPUSystemSeconds),
		},
		// Clients use only the difference of two values, which is the elapsed time of all CPUs.
		SystemUsage:    uint64(s.Time.Sub(s.Started)) * uint64(n.cpus()),
		OnlineCPUs:     uint32(n.cpus()),
		ThrottlingData: container.ThrottlingData{ThrottledTime: nanos(s.CPUThrottledSeconds)},
	}
	out.MemoryStats = container.MemoryStats{
		Usage: uint64(s.MemoryUsage),
		Limit: uint64(cmp.Or(s.MemoryLimit, int64(n.Value.Memory))),
		Stats: map[string]uint64{"inactive_file": uint64(max(s.MemoryUsage-s.MemoryWorkingSet, 0))},
	}
	out.Networks = map[string]container.NetworkStats{}
	for _, i := range s.Interfaces {
		out.Networks[i.Name] = container.NetworkStats{
			RxBytes: uint64(i.RxBytes), RxPackets: uint64(i.RxPackets),
			RxErrors: uint64(i.RxErrors), RxDropped: uint64(i.RxDropped),
			TxBytes: uint64(i.TxBytes), TxPackets: uint64(i.TxPackets),
			TxErrors: uint64(i.TxErrors), TxDropped: uint64(i.TxDropped),
		}
	}
	for _, d := range s.Disks {
		major, minor := uint64(d.Major), uint64(d.Minor)
		out.BlkioStats.IoServiceBytesRecursive = append(out.BlkioStats.IoServiceBytesRecursive,
			container.BlkioStatEntry{Major: major, Minor: minor, Op: "read", Value: uint64(d.ReadBytes)},
			container.BlkioStatEntry{Major: major, Minor: minor, Op: "write", Value: uint64(d.WriteBytes)})
	}
}
