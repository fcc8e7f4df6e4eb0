package worker

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/policy/model"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Config configures a worker. Logger and the fields that document a zero value are optional.
type Config struct {
	Node    string
	Address string // of the node, for as long as it is alone and its record has none; "" = that of the bridge
	Cluster string // ID; containers of other clusters are left alone

	Runtime   runtime.Runtime
	Images    runtime.Images
	Peers     runtime.Peers // nil = images come from registries only
	Inspector runtime.Inspector
	Network   Network
	Content   taskrun.Content
	Originals Originals // nil = edits of mounted files go unnoticed
	Log       taskrun.Log
	// OpenSecret unseals a value on this node. The caller owns the bytes.
	OpenSecret func(s state.Secret) ([]byte, error)
	Leases     Leases // nil = no exclusive task is started
	// Behind evaluates policy for the real path that a stack's mount resolves to on this node, as
	// policy.Engine.Behind does. If it is nil, symbolic links may lead anywhere.
	Behind func(s *manifest.Stack, written, real string, readOnly bool) error
	// CheckMount evaluates every host path, as policy.Engine.CheckMount does. If it is nil, all are allowed.
	CheckMount func(model.NodeMount) error
	killedFor  func(runtime.Container) string // nil unless ExplainKills was called

	DataRoot     string // contains volumes and data paths
	RunDir       string // files of running tasks; lost at a reboot
	LogDir       string // log files of tasks
	CgroupParent string // absolute path that contains each container's cgroup
	ProcDir      string // mount point of procfs; "" = the sockets of tasks are not reported
	PluginDir    string // sockets of volume plugins; "" = Docker's directory
	Domain       string // search domain of tasks, such as svc.internal

	Relist time.Duration // interval of the check for drift, and half that of the listing of containers; 0 = 30s
	Logger *slog.Logger
}

// Network connects tasks. cluster/network implements it.
type Network interface {
	Prepare(ctx context.Context) (network.Neighbours, error)
	// Watch calls changed when another program may have changed what Prepare configures.
	Watch(ctx context.Context, changed func()) error
	EnsureNetwork(ctx context.Context, n network.Network) error
	RemoveNetwork(ctx context.Context, id string) error
	Attach(ctx context.Context, e network.Endpoint) (path string, err error)
	Detach(ctx context.Context, task string) error
	List(ctx context.Context) (network.State, error)
	// SetPeers sets the routes to the tasks of the other nodes.
	SetPeers(ctx context.Context, peers []network.Peer) error
	Names
}

// Names makes tasks reachable, by published ports and by name.
type Names interface {
	SetPublished(ctx context.Context, services []network.Service) error
	SetNames(ctx context.Context, n network.Names) error
	Established(ctx context.Context, backend netip.Addr, ports ...uint16) (int, error)
	Requests(ctx context.Context, task string) (network.Requests, error)
}

// Leases limit how long the exclusive tasks of this node may run. cluster/keeper/lease implements it.
type Leases interface {
	// Left returns how much longer a task may run. Zero or less means that it may not.
	Left(task string) time.Duration
	// Guard arranges for a task's containers, given as ID to absolute cgroup path, to be killed when its lease expires,
	// even if this agent fails. They may be started only after Guard has succeeded.
	Guard(task string, containers map[string]string) error
	// Killed reports whether a container was killed because its lease expired.
	Killed(container string) bool
	// Keep forgets the containers that no longer exist.
	Keep(exists func(container string) bool) error
	// Changed returns a channel that is closed when a task may start that could not before.
	Changed() <-chan struct{}
}

func (c Config) owns(ct runtime.Container) bool { return taskrun.Owns(c.Cluster, c.Node, ct) }

// Left lists the containers that this machine ran for another cluster, or as another node. No worker manages them, and
// they hold resources that this node's tasks would use.
func (c Config) Left(ctx context.Context) ([]runtime.Container, error) {
	all, err := c.Runtime.List(ctx)
	if err != nil {
		return nil, fmt.Errorf("list containers: %w", err)
	}
	return slices.DeleteFunc(slices.Clone(all), c.owns), nil
}
