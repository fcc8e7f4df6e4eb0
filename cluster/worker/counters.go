package worker

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// CounterReader is an optional interface of an [Inspector].
type CounterReader interface {
	// Counters reads the kernel's accounting of a running container. It returns [ErrNotFound] if
	// the container has exited.
	Counters(ctx context.Context, c Container) (Counters, error)
}

// Counters is the resource usage of one container. Totals count from its start.
type Counters struct {
	CPU, CPUUser, CPUSystem, CPUThrottled time.Duration
	// Periods counts the periods of the CPU limit, and ThrottledPeriods those that reached it.
	Periods, ThrottledPeriods int64
	// Memory includes the page cache. WorkingSet omits its inactive part. All are in bytes.
	Memory, WorkingSet, RSS, Cache int64
	OOMKills, Threads              int64
	Interfaces                     []InterfaceCounters
	Disks                          []DiskCounters
}

// InterfaceCounters is the traffic of one interface in a container's network namespace.
type InterfaceCounters struct {
	Name                                    string
	RxBytes, RxPackets, RxErrors, RxDropped int64
	TxBytes, TxPackets, TxErrors, TxDropped int64
}

// DiskCounters is a container's I/O on one block device.
type DiskCounters struct {
	Device                               string // such as /dev/sda
	Major, Minor                         int64
	ReadBytes, WriteBytes, Reads, Writes int64
}

// Sample is a running container with its counters.
type Sample struct {
	Container
	Counters
	Task, Name, Cgroup string
	Attempt            int
	Time               time.Time
}

// publishRunning makes the loop's list of running containers available to other goroutines.
func (w *Worker) publishRunning() {
	var running []Container
	for _, c := range w.containers {
		if found := w.containersByID[c.ID]; found.Phase == Running || found.Phase == Paused {
			running = append(running, found)
		}
	}
	w.running.Store(&running)
}

// Samples reads the counters of the running containers of the selected tasks, sorted by task. It
// may be called from any goroutine.
func (w *Worker) Samples(ctx context.Context, selected func(task string) bool) ([]Sample, error) {
	reader, ok := w.cfg.Inspector.(CounterReader)
	running := w.running.Load()
	if !ok || running == nil {
		return nil, nil
	}
	var out []Sample
	for _, c := range *running {
		if !selected(c.Labels[labelTask]) {
			continue
		}
		counters, err := reader.Counters(ctx, c)
		if errors.Is(err, ErrNotFound) {
			continue
		}
		if err != nil {
			return out, fmt.Errorf("read the counters of container %s: %w", c.ID, err)
		}
		o := toObserved(c)
		out = append(out, Sample{c, counters, o.Task, o.Name, w.cgroup(c.ID), o.Attempt, time.Now()})
	}
	return out, nil
}
