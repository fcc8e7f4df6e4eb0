package state

// Format is the newest log format that this build reads. Released formats never change: a new table
// or field needs a new format (see since.go), and may be written only once [View.Format] has reached it. The
// leader raises the format when every node reports support for it. Older builds are rejected from
// then on.
//
//	1  one machine
//	2  clusters
//	3  rollouts, jobs, schedules, autoscaling
//	4  partitions, dependencies between the containers of one task, autoscaling by requests
//	5  virtual IPs, image volumes, data safety, restricted workers, feature records
//	6  restore rehearsals, dumps of host paths, restores after the loss of a node
//	7  cause codes, evidence that clients get answers
//	8  written repository mounts as volumes, deployments without a commit
//	9  ties between stacks, one-off tasks, kept host names
//	10 site checks, checkpoints, backups of host paths
//	11 listed stacks, superseded paths, probation
//	12 polled sites, local stops, jobs before a refresh
//	13 refreshes as releases, weighted routes, image checks of jobs
//	14 incidents, checks of commits, ejected stacks, settings of sources
//	15 missing inputs, the programs of ejected stacks, workers outside the pool, the releases of checkpoints, gaps of updates
//	16 unreleased: stored files, lists of trusted proxies, secondary workers, pre_start
const Format = 16

// OldestPeerFormat is the oldest log format whose agents may run beside this build. While the log is older, the leader
// waits for them to be upgraded. Stored data of every format still opens.
const OldestPeerFormat = 15

// Each of these is the first log format with what its comment names.
const (
	LargeDataFormat   = 16 // separate backups of large directories, and checkpoints that list files
	ProxiesFormat     = 16 // [Stack.ProxyLists]
	StoredFilesFormat = 16 // [manifest.VariableScope.Mounted]
)

// A node also runs under an older leader, so its worker and its status still ask for these formats. Each is the first
// with what its comment names.
const (
	RecordsFormat        = 5  // the records table
	DataSafetyFormat     = 5  // [Report.Volumes] and the other data safety fields
	ReachabilityFormat   = 5  // [Node.Unreachable], and nodes that answer overlay probes
	SecretSetAtFormat    = 5  // [Secret.SetAt]
	ReportedSpecFormat   = 6  // [Report.Spec]
	StandbyFormat        = 6  // standby copies of volumes
	CausesFormat         = 7  // [Reason.Cause] and the other cause codes
	AnswersFormat        = 7  // reports of sockets, killed processes and failing routes
	WorkCopyVolumeFormat = 8  // written repository mounts as volumes
	UnheardFormat        = 9  // [Node.Unheard]
	CopiesFormat         = 10 // checkpoints, and data that is set aside
	MachinesFormat       = 11 // stacks that are listed for a node, and nodes that answer a [HostLook]
	LeaderlessFormat     = 12 // [Task.IsAuthorized] and [LocalStops]
	PollingFormat        = 12 // [Stack.Sites], and reports of the certificates of sites
	WorkersFormat        = 15 // [Service.HasServed], without which a server would count as a worker
	ReplacementsFormat   = 16 // [Report.Keeps], [EarlyPorts], [Gap.Next], [Task.AwaitedPorts] and [Task.Renewals]
)
