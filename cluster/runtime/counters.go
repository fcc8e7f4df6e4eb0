package runtime

import (
	"context"
	"time"
)

// CounterReader is an optional interface of an [Inspector].
type CounterReader interface {
	// Counters reads the kernel's accounting of a running container. It returns [ErrNotFound] if
	// the container has exited.
	Counters(ctx context.Context, c Container) (Counters, error)
	// RefusedForks counts the processes and threads that a container could not start.
	RefusedForks(ctx context.Context, id string) (int64, error)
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
