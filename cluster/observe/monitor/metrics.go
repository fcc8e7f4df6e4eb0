package monitor

import (
	"context"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker"
)

// emitMetrics reports only this node's containers, so that sums over all nodes count each once.
func (m *monitor) emitMetrics(emit api.Emit) {
	view := m.View()
	node, _ := view.Nodes.Get(m.ID)
	name := node.Value.Name
	emit(api.MetricMachineCores, float64(node.Value.CPU)/1e9, name)
	emit(api.MetricMachineMemory, float64(node.Value.Memory), name)
	oomKills := m.Worker.OOMKills()
	for id, t := range view.Tasks.All() {
		if t.Value.Node == m.ID {
			report, _ := view.Reports.Get(id)
			restarts := report.Value.Restarts()
			emit(api.MetricTaskRestarts, float64(restarts), t.Value.Stack, t.Value.Service, id, name)
			emit(api.MetricTaskOOMKills, float64(oomKills[id]), t.Value.Stack, t.Value.Service, id, name)
			if namespace, pod := podOf(view, &t.Value); pod != "" {
				main := t.Value.Service
				emit(api.MetricPodRestarts, float64(restarts), t.Value.Stack, t.Value.Service, id, main, name, namespace, pod)
			}
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), statsTimeout)
	defer cancel()
	samples, err := localSamples(ctx, m.Host, func(string) bool { return true })
	if err != nil {
		m.Logger.Warn("failed to read container metrics", "err", err)
	}
	for _, s := range samples {
		if t, ok := view.Tasks.Get(s.Task); ok {
			namespace, pod := podOf(view, &t.Value)
			emitSample(emit, s, s.Cgroup, s.ID, s.Image, t.Value.Stack, t.Value.Service, s.Task, s.Name, name, namespace, pod)
		}
	}
}

func emitSample(emit api.Emit, s worker.Sample, labels ...string) {
	emit(api.MetricContainerCPU, s.CPU.Seconds(), labels...)
	emit(api.MetricContainerCPUUser, s.CPUUser.Seconds(), labels...)
	emit(api.MetricContainerCPUSystem, s.CPUSystem.Seconds(), labels...)
	emit(api.MetricContainerPeriods, float64(s.Periods), labels...)
	emit(api.MetricContainerThrottles, float64(s.ThrottledPeriods), labels...)
	emit(api.MetricContainerThrottled, s.CPUThrottled.Seconds(), labels...)
	emit(api.MetricContainerMemory, float64(s.Memory), labels...)
	emit(api.MetricContainerWorkingSet, float64(s.WorkingSet), labels...)
	emit(api.MetricContainerRSS, float64(s.RSS), labels...)
	emit(api.MetricContainerCache, float64(s.Cache), labels...)
	emit(api.MetricContainerLimit, float64(max(s.Limits.Memory, 0)), labels...)
	emit(api.MetricContainerOOMs, float64(s.OOMKills), labels...)
	emit(api.MetricContainerThreads, float64(s.Threads), labels...)
	emit(api.MetricContainerStarted, float64(s.StartedAt.Unix()), labels...)
	emit(api.MetricContainerSeen, float64(s.Time.Unix()), labels...)
	for _, i := range s.Interfaces {
		labels := append(slices.Clip(labels), i.Name)
		emit(api.MetricContainerRxBytes, float64(i.RxBytes), labels...)
		emit(api.MetricContainerRxPackets, float64(i.RxPackets), labels...)
		emit(api.MetricContainerRxErrors, float64(i.RxErrors), labels...)
		emit(api.MetricContainerRxDropped, float64(i.RxDropped), labels...)
		emit(api.MetricContainerTxBytes, float64(i.TxBytes), labels...)
		emit(api.MetricContainerTxPackets, float64(i.TxPackets), labels...)
		emit(api.MetricContainerTxErrors, float64(i.TxErrors), labels...)
		emit(api.MetricContainerTxDropped, float64(i.TxDropped), labels...)
	}
	if len(s.Disks) == 0 { // no I/O so far is a rate of zero, not missing data
		s.Disks = []runtime.DiskCounters{{}}
	}
	for _, d := range s.Disks {
		labels := append(slices.Clip(labels), d.Device)
		emit(api.MetricContainerReadBytes, float64(d.ReadBytes), labels...)
		emit(api.MetricContainerWriteBytes, float64(d.WriteBytes), labels...)
		emit(api.MetricContainerReads, float64(d.Reads), labels...)
		emit(api.MetricContainerWrites, float64(d.Writes), labels...)
	}
}
