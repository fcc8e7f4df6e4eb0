// Package cluster is one node: it joins the log, the worker, the sources, policy and the API into a running agent.
//
// The flow: [Node.Run] starts the store, the worker and, while this node leads, the leader's work. The leader follows the sources; a new commit
// is fetched and rendered (intake.go), policy judges it and what it would change (judge.go), its files are stored and its secrets sealed, and reconcile.Accept says what
// it changes; then reconcile.Decide is
// asked whenever the log moved or its wake time came (leader.go), and what it plans is proposed. The worker performs on each node what is
// assigned to it. One of several nodes has a port and gossips (member.go); what only the leader can do is passed on to it, and what another node runs is asked there
// (remote.go). People's operations (operate.go) are commands in the log like everything else; reads are answered from the node's own replica.
//
// All that touches the world comes in as values of [Config]: this package knows no Git, no Compose and no container runtime.
package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/blob"
	"github.com/gitopsd/gitopsd/cluster/lease"
	"github.com/gitopsd/gitopsd/cluster/seal"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Source is a source to follow, with its credentials in clear. They live in memory only.
type Source struct {
	state.Source
	Credentials Credentials
}

// Credentials of a source.
type Credentials struct {
	Username   string `json:"username,omitempty"`
	Token      string `json:"token,omitempty"`
	PrivateKey string `json:"privateKey,omitempty"`
	Passphrase string `json:"passphrase,omitempty"`
	CA         string `json:"ca,omitempty"`
}

// Tip is the newest commit of a source, or why it could not be seen.
type Tip struct {
	Source   string
	Revision manifest.Revision
	Err      error
}

// Loaded is a revision that was fetched, verified and rendered.
type Loaded struct {
	Bundle   *manifest.Bundle
	Policy   policy.Source // of a policy source, whose Bundle has no stacks
	Unsigned *state.Reason // its signature is missing or not of an allowed signer
	// Read returns the bytes of a blob of the bundle.
	Read func(ref manifest.BlobRef) ([]byte, error)
	// Open streams a blob of the bundle. If it is nil, large files are read with Read too.
	Open func(ref manifest.BlobRef) (io.ReadCloser, error)
}

// Sources brings revisions of Git repositories and renders them. All methods are safe for concurrent use.
type Sources interface {
	// Run looks at the sources that Follow named until ctx ends, and calls tip for each new commit, after a Trigger for the same one too, and for each failure to
	// look. An error of tip brings the same tip again, later.
	Run(ctx context.Context, tip func(context.Context, Tip) error) error
	// Check says why a source can never be followed as it is written, with the way out. It asks no network: that a repository can't be reached now is no error.
	Check(src Source) error
	// Follow replaces the set of sources. Run looks at once at each that is new or has other settings, and calls tip for it whatever it points to.
	Follow(sources []Source) error
	// Trigger asks for an early look at a source; "" means all.
	Trigger(source string)
	// Load fetches, verifies and renders a revision; an empty Revision is the newest, one without Ref any commit or ref. Of a policy source, it reads the policy; what is
	// wrong with that is among the problems of the Bundle.
	Load(ctx context.Context, src Source, rev manifest.Revision) (*Loaded, error)
	// Newest asks what a source points to now, without fetching it.
	Newest(ctx context.Context, src Source) (manifest.Revision, error)
	// Relation says how a commit stands to an earlier one.
	Relation(ctx context.Context, src Source, earlier, commit string) (reconcile.Relation, error)
	// Tidy removes what older revisions left on disk.
	Tidy() error
	// Test tries a source step by step.
	Test(ctx context.Context, src Source) (api.SourceReport, error)
}

// Config is what a node is made of.
type Config struct {
	ID      string     // of the node: for ever
	Record  state.Node // as it is to be registered
	Cluster state.Cluster
	Version string

	Store   *store.Store
	Sources Sources
	Blobs   *blob.Store
	Key     *seal.Key
	// Policy judges where the log names no policy source. OwnPolicy says that it is more than the built-in rules, and so in the way of one.
	Policy    *policy.Engine
	OwnPolicy bool
	Harden    policy.Defaults
	// Initial are sources to be added when the log has no such source yet.
	Initial []Source

	// Images is how nodes give each other images; nil = they do not.
	Images ImageShare
	// Leases are those of this node's exclusive tasks; nil = it runs none.
	Leases *lease.Book
	// Member says how it becomes one of several; nil = it stays alone.
	Member *Member

	Now      func() time.Time  // wall clock
	Calendar manifest.Calendar // reads the schedules of services; nil = none runs by one
	Logger   *slog.Logger
}

// Node is one running agent.
type Node struct {
	cfg      Config
	log      *slog.Logger
	worker   *worker.Worker
	usage    usage
	member   *member // nil where Config.Member is
	images   worker.Images
	engine   atomic.Pointer[policy.Engine] // the policy in force; nil as long as the policy source that the log names was not read
	settled  chan struct{}                 // closed when the replica has caught up
	outside  atomic.Pointer[string]        // why this node is not of the cluster any more; nil = it is, as far as it knows
	settle   func()                        // closes it; it may be called again
	requests chan func(*leader)            // taken by the leader's loop of the current term
	grants   grants                        // what it knows as a leader of the leases of exclusive tasks
}

// New makes a node with its worker, whose Log, Content and OpenSecret it fills in. Nothing runs until Run.
func New(cfg Config, w worker.Config) *Node {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	n := &Node{cfg: cfg, log: cfg.Logger.With("node", cfg.ID), images: w.Images, requests: make(chan func(*leader)), settled: make(chan struct{})}
	n.settle = sync.OnceFunc(func() { close(n.settled) })
	if _, ok := policySource(n.View()); !ok && !slices.ContainsFunc(cfg.Initial, func(s Source) bool { return s.Policy }) {
		n.engine.Store(cfg.Policy)
	}
	w.Log, w.OpenSecret, w.Content, w.Behind = workerLog{n}, n.openSecret, content{n}, n.behind
	if cfg.Leases != nil {
		w.Leases = cfg.Leases
	}
	if cfg.Member != nil {
		n.member = newMember(n, *cfg.Member)
		if cfg.Images != nil {
			w.Peers = n.member
		}
	}
	n.worker = worker.New(w)
	return n
}

// ServeBy says what answers on the port: api.Server's Serve. It must be called before Run where there is a Member.
func (n *Node) ServeBy(serve func(context.Context, net.Listener, func(net.Conn) api.Caller) error) {
	if n.member != nil {
		n.member.serve = serve
	}
}

// Run runs the node until ctx ends or a part of it fails for good. It returns when all of it has ended; containers run on.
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
	part("files", n.keepFiles)
	part("usage", n.keepUsage)
	if n.cfg.Leases != nil {
		part("leases", n.keepLeases)
	}
	if n.member != nil {
		part("membership", n.member.run)
		part("registration", n.enlist)
	}
	return g.Wait()
}

// leadTerm leads for one term. What fails for a while, as a full disk does, is tried again for as long as the term lasts.
func (n *Node) leadTerm(ctx context.Context, term uint64) error {
	for {
		err := newLeader(n, term).run(ctx)
		if ctx.Err() != nil || errors.Is(err, store.ErrNotLeader) {
			return nil
		}
		if errors.Is(err, store.ErrHalted) {
			return err
		}
		n.log.Error("the leader's work stopped; it begins again", "err", err)
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(leadAgain):
		}
	}
}

// leadAgain is the pause before the leader's work begins again after an error.
const leadAgain = time.Second

// now is the present: for a leader, the time that it decides at.
func (n *Node) now() reconcile.Now {
	return reconcile.Now{Log: n.cfg.Store.Now(), Wall: n.cfg.Now(), Calendar: n.cfg.Calendar}
}

// askLook is how often who waits for the leader's loop looks whether this node leads still.
const askLook = 500 * time.Millisecond

// ask runs f in the leader's loop and waits for it.
func (n *Node) ask(ctx context.Context, f func(*leader) error) error {
	done := make(chan error, 1)
	look := time.NewTicker(askLook)
	defer look.Stop()
	for taken := false; !taken; {
		select {
		case n.requests <- func(l *leader) { done <- f(l) }:
			taken = true
		case <-look.C:
			if _, leads := n.cfg.Store.Leading(); !leads { // nobody takes it any more
				return cmp.Or(n.cfg.Store.Fault(), error(api.NoQuorumf("this node does not lead the cluster any more")))
			}
		case <-ctx.Done():
			return api.NoQuorumf("no node leads the cluster: %v", context.Cause(ctx))
		}
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// View is the newest snapshot that this node has.
func (n *Node) View() *state.View { return n.cfg.Store.View() }

// Changed gives a channel that is closed when the view's index is greater than after.
func (n *Node) Changed(after uint64) <-chan struct{} { return n.cfg.Store.Changed(after) }

// propose puts one command into the log and turns refusals into an error that says to look again.
func (n *Node) propose(ctx context.Context, cmd state.Command) (state.Result, error) {
	if v := n.View(); cmd.Term != 0 && v.Format < state.Format { // whoever leads raises the log's format, once everybody reads more
		cmd.Format = v.Readable(n.cfg.ID)
	}
	res, err := n.cfg.Store.Propose(ctx, cmd)
	if errors.Is(err, store.ErrNotLeader) && cmd.Term == 0 {
		res, err = n.forward(ctx, cmd)
	}
	if err != nil {
		return res, err
	}
	if res.Stale { // this node lost the lead meanwhile, and may have it again: what was decided before is not asked for without end
		return res, fmt.Errorf("%w: it was decided in an earlier term", store.ErrNotLeader)
	}
	if len(res.Refused) > 0 {
		return res, errRefused
	}
	return res, nil
}

var errRefused = errors.New("what it was based on changed meanwhile")
