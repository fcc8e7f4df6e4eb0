package api

import "time"

// GetStats returns the current counters of running containers on all nodes.
var GetStats = newEndpoint[StatsQuery, Stats]("GET /v1/stats", RoleViewer, stackScope,
	"Read the CPU, memory, network and I/O counters of running containers")

// StatsQuery selects the containers of one task, one stack, or all visible stacks.
type StatsQuery struct {
	Stack string `json:"stack"`
	Task  string `json:"task"`
	Node  string `json:"node"` // an ID, which limits the selection to that node
}

// Stats is the response of [GetStats].
type Stats struct {
	Containers []ContainerStats `json:"containers"` // sorted by task and container
	// Errors maps the name of each node that did not respond to the cause.
	Errors map[string]string `json:"errors,omitempty"`
}

// ContainerStats is one sample of a container. Totals count from Started, so a rate needs two samples.
type ContainerStats struct {
	Task      string    `json:"task"`
	Stack     string    `json:"stack"`
	Service   string    `json:"service"`
	Container string    `json:"container"`
	Node      string    `json:"node"` // ID
	Attempt   int       `json:"attempt"`
	Started   time.Time `json:"started"`
	Time      time.Time `json:"time"` // on the node's clock

	CPUSeconds          float64 `json:"cpuSeconds"`
	CPUUserSeconds      float64 `json:"cpuUserSeconds"`
	CPUSystemSeconds    float64 `json:"cpuSystemSeconds"`
	CPUThrottledSeconds float64 `json:"cpuThrottledSeconds"`
	CPULimit            float64 `json:"cpuLimit"` // in cores; 0 means unlimited

	MemoryUsage      int64 `json:"memoryUsage"`      // bytes, including the page cache
	MemoryWorkingSet int64 `json:"memoryWorkingSet"` // without inactive files, as in docker stats
	MemoryLimit      int64 `json:"memoryLimit"`      // 0 means unlimited
	Pids             int64 `json:"pids"`

	// Interfaces are shared by a task and reported for its main container. Host networking has none.
	Interfaces []InterfaceStats `json:"interfaces,omitempty"`
	Disks      []DiskStats      `json:"disks,omitempty"`
}

// InterfaceStats is the traffic of one network interface.
type InterfaceStats struct {
	Name      string `json:"name"`
	RxBytes   int64  `json:"rxBytes"`
	RxPackets int64  `json:"rxPackets"`
	RxErrors  int64  `json:"rxErrors"`
	RxDropped int64  `json:"rxDropped"`
	TxBytes   int64  `json:"txBytes"`
	TxPackets int64  `json:"txPackets"`
	TxErrors  int64  `json:"txErrors"`
	TxDropped int64  `json:"txDropped"`
}

// DiskStats is the I/O on one block device.
type DiskStats struct {
	Device     string `json:"device"`
	Major      int64  `json:"major"`
	Minor      int64  `json:"minor"`
	ReadBytes  int64  `json:"readBytes"`
	WriteBytes int64  `json:"writeBytes"`
	Reads      int64  `json:"reads"`
	Writes     int64  `json:"writes"`
}
