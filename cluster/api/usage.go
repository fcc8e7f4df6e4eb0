package api

// The endpoints of resource usage. The answering node queries the others, so they work without a leader.
var (
	GetNodeUsage = newEndpoint[DiskQuery, []NodeUsage]("GET /v1/usage/nodes", RoleViewer, clusterScope,
		"Measure the CPU, memory and disk use of each node")
	GetUsageHistory = newEndpoint[HistoryQuery, []UsageHistory]("GET /v1/usage/history", RoleViewer, stackScope,
		"Get 24 hours of CPU and memory use of a service or a node")
	ListVolumeSizes = newEndpoint[StackQuery, []VolumeSize]("GET /v1/volumes/sizes", RoleViewer, stackScope,
		"Measure the volumes, except host paths")
)

// NodeUsage is the current load of a machine, including processes outside of gitopsd.
type NodeUsage struct {
	Node        string  `json:"node"`            // its name
	Error       string  `json:"error,omitempty"` // if set, nothing was measured
	Cores       float64 `json:"cores"`           // in use
	TotalCores  int     `json:"totalCores"`
	Memory      int64   `json:"memory"` // bytes that are not available to new processes
	TotalMemory int64   `json:"totalMemory"`
	Disk        int64   `json:"disk"` // bytes that are not available in the file system of the data directory
	TotalDisk   int64   `json:"totalDisk"`
}

// HistoryQuery selects a service, or else a node by name or ID. A node requires cluster-wide access.
type HistoryQuery struct {
	Stack   string `json:"stack"`
	Service string `json:"service"`
	Node    string `json:"node"`
}

// UsageHistory is what one node has recorded.
type UsageHistory struct {
	Node   string       `json:"node"` // its name
	Error  string       `json:"error,omitempty"`
	Points []UsagePoint `json:"points"` // oldest first; a minute without a measurement has no point
}

// UsagePoint is the usage in one minute. For a service, it is the sum of its tasks on the node.
type UsagePoint struct {
	Time   int64    `json:"time"`            // Unix seconds
	Cores  *float64 `json:"cores,omitempty"` // the mean since the previous minute, if that was measured
	Memory int64    `json:"memory"`          // bytes
	// The limits of a service, in cores and bytes. Each is absent if one of the containers has none.
	CPULimit    float64 `json:"cpuLimit,omitempty"`
	MemoryLimit int64   `json:"memoryLimit,omitempty"`
}

// VolumeSize is the disk space that a volume takes. It may be a minute old.
type VolumeSize struct {
	Key   string `json:"key"` // as in VolumeInfo
	Bytes int64  `json:"bytes"`
	// Error says why the measurement is incomplete. Bytes is then a lower bound.
	Error string `json:"error,omitempty"`
}
