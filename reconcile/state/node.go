package state

import (
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Cluster identifies the cluster. The only key is "cluster".
type Cluster struct {
	ID   string   `json:"id"`
	Name string   `json:"name,omitempty"`
	Pool []string `json:"pool"` // CIDRs that node blocks are cut from
	// Roots holds the trusted CA certificates in PEM form. It changes together with the secret that
	// holds the CA key.
	Roots string `json:"roots,omitempty"`
	// Overlay describes the overlay network. All nodes must use the same one.
	Overlay string `json:"overlay,omitempty"`
	// OverlayKeys counts the rotations of the overlay keys.
	OverlayKeys uint64 `json:"overlayKeys,omitempty"`
	// VIPRange is the CIDR for new virtual IPs. Empty selects the default. Format 5.
	VIPRange string `json:"vipRange,omitempty"`
}

// Role is the role that a node joined with, not its current Raft state.
type Role string

// The roles of a node. The zero value, from single-node logs, means server.
const (
	RoleServer Role = "server" // may vote; Swarm's manager
	RoleWorker Role = "worker"
)

// Availability is the operator's scheduling setting for a node, as in Swarm.
type Availability string

// The availabilities of a node.
const (
	Active  Availability = ""
	Paused  Availability = "pause" // no new task; those that run stay
	Drained Availability = "drain" // no task: those that can run elsewhere move
)

// Node is a machine that runs the agent, keyed by ID.
type Node struct {
	Name     string `json:"name"`
	Hostname string `json:"hostname,omitempty"` // empty = Name
	Addr     string `json:"addr,omitempty"`     // advertised IP; empty on a single node
	Port     string `json:"port,omitempty"`     // host:port for Raft and the API
	Gossip   string `json:"gossip,omitempty"`   // IP:port for gossip
	Overlay  string `json:"overlay,omitempty"`  // its public key in the overlay
	// OverlayKeys is the value of [Cluster.OverlayKeys] when the key was generated.
	OverlayKeys uint64            `json:"overlayKeys,omitempty"`
	Role        Role              `json:"role,omitempty"`
	Block       string            `json:"block"` // CIDR that the subnets of its networks are cut from
	Labels      map[string]string `json:"labels,omitempty"`
	// EngineLabels come from the node's own configuration.
	EngineLabels map[string]string `json:"engineLabels,omitempty"`
	// Generic counts resources such as GPUs, by kind.
	Generic      map[string]int64 `json:"generic,omitempty"`
	Availability Availability     `json:"availability,omitempty"`
	Platform     string           `json:"platform"` // os/arch
	CPU          manifest.CPU     `json:"cpu"`
	Memory       manifest.Bytes   `json:"memory"`
	DataRoot     string           `json:"dataRoot"`
	Version      string           `json:"version,omitempty"`
	Format       int              `json:"format,omitempty"`  // newest log format that it reads; 0 means 1
	SealKey      string           `json:"sealKey,omitempty"` // public key that secrets for this node are sealed to
	Boot         string           `json:"boot,omitempty"`    // the kernel's id of the present boot, and +TIME of the last stop-tasks
	// Booted is the log time at which this boot was first reported. Earlier reports of running
	// tasks are stale.
	Booted time.Time `json:"booted,omitzero"`
	// Incarnation counts the agent's starts.
	Incarnation uint64 `json:"incarnation,omitempty"`
	// Stuck says why the node cannot carry out assignments, such as a full disk. It keeps its tasks
	// and gets no new ones. The node sets it, or the leader does if replication fails.
	Stuck       string       `json:"stuck,omitempty"`
	Certificate *Certificate `json:"certificate,omitempty"` // nil on a single node
	Gone        *Gone        `json:"gone,omitempty"`        // nil while it is reachable
	// Restricted marks a worker that may only report on its own tasks and read status. Format 5.
	Restricted bool `json:"restricted,omitempty"`
	// OutsidePool marks a restricted worker that gets only the services that select it, and no default backup.
	OutsidePool bool `json:"outsidePool,omitempty" since:"15"`
	// Secondary marks a worker that has joined without --pool or --restricted; see [View.IsSecondary].
	Secondary bool `json:"secondary,omitempty" since:"16"`
	// Unreachable lists the IDs of the nodes that this node cannot reach over the overlay, sorted. Format 5.
	Unreachable []string `json:"unreachable,omitempty"`
	// StuckCause is the code for Stuck; see [Node.StuckBy].
	StuckCause CauseCode `json:"stuckCause,omitempty" since:"7"`
	// Unheard is set by the leader while it has no heartbeats of a node that is not Gone yet. The node gets no new tasks,
	// and its tasks do not count as ready.
	Unheard bool `json:"unheard,omitempty" since:"9"`
	// Addresses are those that the machine had when its agent started.
	Addresses []string `json:"addresses,omitempty" since:"11"`
}

// Joining reports whether the node has been admitted but has not registered yet.
func (n Node) Joining() bool { return n.Port != "" && n.Incarnation == 0 }

// Certificate describes a node's current certificate.
type Certificate struct {
	Root string    `json:"root"` // fingerprint of the root that signed it
	Ends time.Time `json:"ends"` // wall time
}

// Gone marks an unreachable node. It may be partitioned and still run its tasks.
type Gone struct {
	Since       time.Time `json:"since"` // log time
	Incarnation uint64    `json:"incarnation"`
	// Held is set if many nodes failed at once. Their tasks are not replaced until an operator
	// confirms.
	Held bool `json:"held,omitempty"`
	// Confirmed is set after that confirmation. The node is not held again.
	Confirmed bool `json:"confirmed,omitempty"`
}
