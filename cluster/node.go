// Package cluster runs one agent. It owns the node's lifecycle, the leader's decision loop, the dispatch
// of operations and the forwarding of requests to the leader.
//
// [Node.Run] starts the Raft store, the worker and the controllers. While the node is the leader,
// the decision loop calls package reconcile whenever the state changes or a timer expires, and
// commits the resulting plan. Each node's worker runs the tasks assigned to it. Operations are log
// entries like any other change, and reads are served from the local replica.
//
// Each command lives in the folder of its subject, as a [feature.Feature]. Adapters are passed in
// through [Config], so this package does not depend on Git, Compose or a container runtime.
package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/control/transfer"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/deploy/deployops"
	"github.com/gitopsd/gitopsd/cluster/deploy/diff"
	"github.com/gitopsd/gitopsd/cluster/deploy/measure"
	"github.com/gitopsd/gitopsd/cluster/keeper/lease"
	"github.com/gitopsd/gitopsd/cluster/member/membership"
	"github.com/gitopsd/gitopsd/cluster/member/recovery"
	"github.com/gitopsd/gitopsd/cluster/observe/logs"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/cluster/tasks/taskops"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Config holds the settings and adapters of a node.
type Config struct {
	ID      string     // permanent node ID
	Record  state.Node // attributes to register
	Cluster state.Cluster
	Version string

	Store   *store.Store
	Sources admission.Sources
	Blobs   *blob.Store
	Key     *seal.Key
	// Policy applies while there is no policy source. OwnPolicy reports that it has custom rules,
	// which rules out adding a policy source.
	Policy    *policy.Engine
	OwnPolicy bool
	PolicyDir string // where Policy is from
	Harden    policy.Defaults
	// PlainHTTP has the registries and Git servers that the node contacts without TLS, for join commands.
	PlainHTTP []string
	// Initial lists sources to add if they do not exist.
	Initial []admission.Source

	// Images enables image transfers between nodes. It may be nil.
	Images transfer.ImageShare
	// Leases tracks the leases of exclusive tasks. If it is nil, the node runs none.
	Leases *lease.Book
	// Member enables clustering. If it is nil, the node is standalone.
	Member *membership.Member
	// Controllers run in addition to the built-in ones.
	Controllers []control.Controller

	Now      func() time.Time  // wall clock
	Calendar manifest.Calendar // evaluates job schedules; nil disables them
	Logger   *slog.Logger
}

// Node is one agent.
type Node struct {
	cfg    Config
	log    *slog.Logger
	worker *worker.Worker
	peers  peer.Set

	member   *membership.Manager
	secrets  *sealedvalues.Store
	files    *transfer.Files
	images   *transfer.Images
	reviewer *admission.Reviewer
	meter    *measure.Meter
	deploy   deployops.Commands
	planner  deployops.Planner
	live     liveParts
	recovery *recovery.Service
	features []feature.Feature

	requests chan func(*leader) // received by the decision loop of the current term
	grants   grants

	unreadable unreadableRecords
}

// New returns a node and its worker, whose connections to the cluster it fills in. Nothing runs
// until [Node.Run].
func New(cfg Config, w worker.Config) *Node {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	n := &Node{cfg: cfg, log: cfg.Logger.With("node", cfg.ID), requests: make(chan func(*leader))}
	s := nodeState{n}
	n.secrets = sealedvalues.New(s, sealedvalues.Config{ID: cfg.ID, Key: cfg.Key, Logger: n.log})
	n.member = membership.New(s, membership.Config{ID: cfg.ID, Record: cfg.Record, Version: cfg.Version,
		Member: cfg.Member, Store: cfg.Store, Key: cfg.Key, Secrets: n.secrets, Consistent: n.Consistent,
		RuntimeFault: func() error {
			return n.worker.Fault()
		}, UnreachablePeers: func() []string {
			return n.worker.UnreachablePeers()
		}, Now: cfg.Now, Logger: n.log, BaseLogger: cfg.Logger})
	n.peers = peer.Set{Self: cfg.ID}
	if cfg.Member != nil {
		n.peers.Dialer = n.member
	}
	transfers := transfer.Config{
		ID:          cfg.ID,
		Peers:       n.peers,
		Raft:        n,
		Blobs:       cfg.Blobs,
		LocalImages: w.Images,
		Images:      cfg.Images,
		Logger:      n.log,
	}
	n.files, n.images = transfer.NewFiles(s, transfers), transfer.NewImages(s, transfers)
	if cfg.Member != nil && cfg.Images != nil {
		w.Peers = n.images
	}
	reviews := admission.Config{
		ID:         cfg.ID,
		Sources:    cfg.Sources,
		Blobs:      cfg.Blobs,
		Files:      n.files,
		Secrets:    n.secrets,
		Images:     w.Images,
		PeerImages: w.Peers,
		Policy:     cfg.Policy,
		OwnPolicy:  cfg.OwnPolicy,
		Harden:     cfg.Harden,
		Initial:    cfg.Initial,
		Now:        cfg.Now,
		Logger:     n.log,

		BackupWarnings: workflow.PlanWarnings,
	}
	n.deploy.AskNodes(&reviews)
	n.reviewer = admission.NewReviewer(s, reviews)
	n.worker = n.newWorker(w)
	n.planner = deployops.Planner{Reviewer: n.reviewer, Peers: n.peers, Fresh: n}
	containers := taskops.Containers{Host: n.Host()}
	n.meter = measure.New(s, measure.Config{
		OpenSecret: n.secrets.Open, ID: cfg.ID, Peers: n.peers, Worker: n.worker, Exec: containers.Exec, Logger: n.log,
	})
	n.live = liveParts{
		Drifts: diff.Drifts{Host: n.Host()}, Containers: containers, Meter: n.meter,
		Reader: logs.New(s, logs.Config{ID: cfg.ID, Peers: n.peers, Local: n.worker}),
	}
	n.recovery = recovery.New(s, recovery.Config{
		ID:         cfg.ID,
		Version:    cfg.Version,
		Key:        cfg.Key,
		Blobs:      cfg.Blobs,
		Files:      n.files,
		Secrets:    n.secrets,
		Dial:       n.member.DialReplica,
		ResolveTip: n.reviewer.ResolveTip,
		Checkpoint: cfg.Store.Checkpoint,
		Consistent: n.Consistent,
		Logger:     n.log,
	})
	n.member.ServeReplica = n.recovery.ServeReplica
	n.addCommands()
	return n
}

// Run runs the agent until ctx ends or an essential part fails, and waits for all parts to exit.
// Containers keep running.
func (n *Node) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	part := func(name string, run func(context.Context) error) {
		g.Go(func() error {
			if err := run(ctx); err != nil && ctx.Err() == nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			return nil
		})
	}
	part("store", n.cfg.Store.Run)
	part("worker", n.worker.Run)
	part("leader", func(ctx context.Context) error { return n.cfg.Store.Lead(ctx, n.leadTerm) })
	part("controllers", func(ctx context.Context) error {
		return n.supervisor().RunNode(ctx, nodeState{n}, n.nodeControllers())
	})
	if n.cfg.Member != nil {
		part("membership", n.member.Run)
	}
	return g.Wait()
}

func (n *Node) now() plan.Now {
	return plan.Now{Log: n.cfg.Store.Now(), Wall: n.cfg.Now(), Calendar: n.cfg.Calendar}
}

// View returns the node's latest snapshot of the cluster state.
func (n *Node) View() *state.View { return n.cfg.Store.View() }

// OwnView is [Node.View] with what this node knows of its tasks and cannot log, for its status.
func (n *Node) OwnView() *state.View {
	v, _ := n.worker.OwnView(n.View())
	return v
}

// Changed returns a channel that is closed once the view's index is greater than after.
func (n *Node) Changed(after uint64) <-chan struct{} { return n.cfg.Store.Changed(after) }

// propose commits a command. A command without a term is forwarded to the leader if necessary.
func (n *Node) propose(ctx context.Context, cmd state.Command) (state.Result, error) {
	if v := n.View(); cmd.Term != 0 && v.Format < state.Format {
		// The leader raises the log format once all nodes support it.
		cmd.Format = max(cmd.Format, v.Readable(n.cfg.ID))
	}
	if max(n.View().Format, cmd.Format) < state.RecordsFormat && cmd.HasRecords() {
		return state.Result{}, errOldNodes
	}
	cmd = cmd.Adapt(n.View())
	res, err := n.cfg.Store.Propose(ctx, cmd)
	if errors.Is(err, store.ErrNotLeader) && cmd.Term == 0 {
		res, err = n.forwardCommand(ctx, cmd)
	}
	if err != nil {
		return res, err
	}
	if res.Stale { // leadership was lost, and possibly regained, since the decision
		return res, fmt.Errorf("%w: the command is from an earlier term", store.ErrNotLeader)
	}
	if len(res.Refused) > 0 {
		return res, control.ErrConflict
	}
	return res, nil
}

// nodeState implements [control.State]. Node cannot, because its Propose method serves peers.
type nodeState struct{ *Node }

func (s nodeState) Now() plan.Now { return s.now() }

func (s nodeState) Propose(ctx context.Context, cmd state.Command) (state.Result, error) {
	return s.propose(ctx, cmd)
}

var errOldNodes = api.Conflictf("some nodes do not support this feature; upgrade gitopsd on all nodes")
