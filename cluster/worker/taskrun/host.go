// Package taskrun performs the actions of a task on its node: it pulls images, prepares mounts and networks, and
// creates, starts, drains and removes containers.
//
// The worker's loop decides on an action and runs it as a [Job] in its own goroutine. A job has copies of its inputs and
// a [Host], and so cannot reach the state of the loop.
package taskrun

import (
	"cmp"
	"context"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/cluster/disk/writablemount"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/policy/model"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Config configures a [Host]. worker.Config documents the fields of the same names.
type Config struct {
	Node, Address, Cluster string

	Runtime    runtime.Runtime
	Images     runtime.Images
	Peers      runtime.Peers
	Inspector  runtime.Inspector
	Network    Network
	Content    Content
	Log        Log
	Leases     Leases
	OpenSecret func(state.Secret) ([]byte, error)
	Behind     func(s *manifest.Stack, written, real string, readOnly bool) error
	CheckMount func(model.NodeMount) error
	// OwnView adds the node's own reports to a view while there is no leader. It is optional.
	OwnView func(*state.View) (*state.View, <-chan struct{})

	DataRoot, RunDir, LogDir, CgroupParent, PluginDir, Domain string

	Logger *slog.Logger
}

// Network connects tasks, and counts their connections. It may also be a [reach.Balancer].
type Network interface {
	Attach(ctx context.Context, e network.Endpoint) (path string, err error)
	Detach(ctx context.Context, task string) error
	List(ctx context.Context) (network.State, error)
	Established(ctx context.Context, backend netip.Addr, ports ...uint16) (int, error)
}

// Content provides repository files for containers to mount. cluster/store/blob implements it.
type Content interface {
	// Materialise returns the path of a read-only file, or directory tree, with the content of the digest.
	Materialise(ctx context.Context, digest string, dir, exec bool) (path string, err error)
}

// Log is the node's replica of the Raft log, and accepts its reports.
type Log interface {
	View() *state.View
	Changed(after uint64) <-chan struct{}
	// Settled reports whether the replica has everything that was decided before this agent started. Once true, it
	// stays true.
	Settled() bool
	// Report proposes items and their events on behalf of this node. After an error, the caller must propose them
	// again.
	Report(ctx context.Context, items []state.Item, events []state.Event) error
}

// Leases limit how long exclusive tasks may run.
type Leases interface {
	Left(task string) time.Duration
	Guard(task string, containers map[string]string) error
}

// Host is what the jobs of a node share. It is safe for concurrent use.
type Host struct {
	// These are optional, and set before the first job.
	DockerAPI     DockerAPI
	WriteIdentity IdentityWriter
	DataCheck     DataCheck
	DataKeeper    DataKeeper
	ImageGate     ImageGate

	// Running lists the containers that ran at the worker's last observation.
	Running    atomic.Pointer[[]runtime.Container]
	Sessions   sync.Map // of *ActiveSession, by ID
	WorkCopies writablemount.Store

	cfg  Config
	log  *slog.Logger
	tags tagCache
	// listing is used by [Host.ListContainers].
	listing sharedListing
	// layerLock keeps a writable layer from being removed while a task claims it.
	layerLock sync.Mutex
	// hooking has the IDs of the containers whose repeated post_start hooks are running.
	hooking sync.Map
}

// NewHost returns a host that remembers nothing yet.
func NewHost(cfg Config) *Host {
	h := &Host{}
	h.Configure(cfg)
	return h
}

// Configure prepares a zero Host for its first job.
func (h *Host) Configure(cfg Config) {
	h.cfg = cfg
	h.listing.turn = make(chan struct{}, 1)
	h.log = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	h.WorkCopies.Dir = writablemount.Dir(cfg.DataRoot)
}

func (h *Host) routingView(v *state.View) *state.View {
	if h.cfg.OwnView != nil {
		v, _ = h.cfg.OwnView(v)
	}
	return v
}

// Owns reports whether a container was created by a node of a cluster.
func Owns(cluster, node string, c runtime.Container) bool {
	return c.Labels[LabelCluster] == cluster && c.Labels[LabelNode] == node
}
