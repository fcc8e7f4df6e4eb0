package catalog

// The IDs about nodes and the cluster.
const (
	ClusterHookFailed     = "cluster-hook.failed"
	ClusterHookMaxNodes   = "cluster-hook.max-nodes"
	ClusterNoLeader       = "cluster.no-leader"
	ClusterUpgradePending = "cluster.upgrade-pending"
	DiskFull              = "disk.full"
	LogsUndelivered       = "logs.undelivered"
	NodeAgentStopped      = "node.agent-stopped"
	NodeCloned            = "node.cloned"
	NodeDiskFull          = "node.disk-full"
	NodeDiskLow           = "node.disk-low"
	NodeDNS               = "node.dns"
	NodeEvicted           = "node.evicted"
	NodeFirewall          = "node.firewall"
	NodeGone              = "node.gone"
	NodeHeld              = "node.held"
	NodeHostDisk          = "node.host-disk"
	NodeListener          = "node.listener"
	NodeNotJoined         = "node.not-joined"
	NodeOvercommitted     = "node.overcommitted"
	NodePort              = "node.port"
	NodeRuntime           = "node.runtime"
	NodeStuck             = "node.stuck"
	NodeUnreached         = "node.unreached"
	NotifyFailed          = "notify.failed"
	RecordUnreadable      = "record.unreadable"
	RestorePending        = "restore.pending"
)

var nodeRows = map[string]Row{
	ClusterHookFailed:     {Alert: Usual},
	ClusterHookMaxNodes:   {Alert: Usual},
	ClusterNoLeader:       {Alert: Usual},
	ClusterUpgradePending: {Alert: Silent}, // the leader announces it, because no dispatcher runs
	DiskFull:              {Alert: Urgent},
	LogsUndelivered:       {Alert: Usual},
	NodeAgentStopped:      {Alert: Silent},
	NodeCloned:            {Alert: Urgent},
	NodeDiskFull:          {Alert: Urgent},
	NodeDiskLow:           {Alert: Urgent},
	NodeDNS:               {Alert: Usual},
	NodeEvicted:           {Alert: Usual},
	NodeFirewall:          {Alert: Usual},
	NodeGone:              {Alert: Absence, Kind: "node-lost", Fault: FaultCluster, EndedBy: ByOperator, Class: ClassNodeDown},
	NodeHeld:              {Alert: Absence, Kind: "node-lost", Fault: FaultCluster, EndedBy: ByOperator, Class: ClassNodeDown},
	NodeHostDisk:          {Alert: Urgent},
	NodeListener:          {Alert: Usual},
	NodeNotJoined:         {Alert: Usual, Fault: FaultCluster, EndedBy: ByOperator, Class: ClassNodeDown},
	NodeOvercommitted:     {Alert: Usual},
	NodePort:              {Alert: Usual},
	NodeRuntime:           {Alert: Delayed, Fault: FaultCluster, EndedBy: ByOperator, Class: ClassNodeDown | ClassWaiting},
	NodeStuck:             {Alert: Usual},
	NodeUnreached:         {Alert: Usual},
	NotifyFailed:          {Alert: Silent},
	RecordUnreadable:      {Alert: Usual},
	RestorePending:        {Alert: Usual},
}

// ClusterStandstill is the ID of the event and the notification for a period without a leader. It has no row, because
// no status shows it.
const ClusterStandstill = "cluster.standstill"
