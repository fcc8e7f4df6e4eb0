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
//	15 unreleased
const Format = 15

// OldestPeerFormat is the oldest log format whose agents may run beside this build. While the log is older, the leader
// waits for them to be upgraded. Stored data of every format still opens.
const OldestPeerFormat = 14

// MachinesFormat is the first log format with stacks that are listed for a node, and whose nodes answer a [HostLook].
const MachinesFormat = 11

// The features that log format 7 added.
const (
	// CausesFormat is the first log format with [Reason.Cause] and the other cause codes.
	CausesFormat = 7
	// AnswersFormat is the first log format whose nodes report sockets, killed processes and failing routes.
	AnswersFormat = 7
)

// The features that log format 5 added.
const (
	// RecordsFormat is the first log format with the records table.
	RecordsFormat = 5
	// BalancingFormat is the first log format with virtual IPs and the address cursor.
	BalancingFormat = 5
	// DataSafetyFormat is the first log format with [Report.Volumes] and the other data safety fields.
	DataSafetyFormat = 5
	// ReachabilityFormat is the first log format with [Node.Unreachable], and whose nodes answer overlay probes.
	ReachabilityFormat = 5
	// RestrictedFormat is the first log format in which every node enforces the restrictions of a worker.
	RestrictedFormat = 5
	// SecretSetAtFormat is the first log format with [Secret.SetAt].
	SecretSetAtFormat = 5
	// SensitiveFormat is the first log format in which a service has sensitive marks and log sinks.
	SensitiveFormat = 5
)

// The features that log format 6 added.
const (
	// AffinityFormat is the first log format with affinity and anti-affinity between services.
	AffinityFormat = 6
	// VolumePluginFormat is the first log format whose nodes mount volumes through plugins.
	VolumePluginFormat = 6
	// PodFormat is the first log format with frontends, scratch volumes and the other features of Kubernetes pods.
	PodFormat = 6
	// ProgramFormat adds programs without an image, templates, dynamic ports and gangs.
	ProgramFormat = 6
	// ComposeKeysFormat is the first log format with blkio_config, IPv6, interface names, SELinux relabeling, uts,
	// cgroup, umask and the restart policy of a joined service.
	ComposeKeysFormat = 6
	// HostSettingsFormat is the first log format whose nodes all know the UI host and the wildcard domains.
	HostSettingsFormat = 6
	// JoinedFormat is the first log format whose nodes read the requests to stop or restart a joined service.
	JoinedFormat = 6
	// RehearsalFormat is the first log format whose nodes can rehearse a restore, dump a host path, and
	// restore the volumes of a lost node.
	RehearsalFormat = 6
	// ReportedSpecFormat is the first log format with [Report.Spec].
	ReportedSpecFormat = 6
	// RouteRulesFormat is the first log format with access rules, scaling to zero and the newer fields of a route.
	RouteRulesFormat = 6
	// StandbyFormat is the first log format with standby copies of volumes.
	StandbyFormat = 6
	// TeamsFormat is the first log format whose nodes all enforce the scopes of secrets, logins and SOPS keys.
	TeamsFormat = 6
	// StoresFormat adds values from secret stores, and the identity tokens of a container.
	StoresFormat = 6
)
