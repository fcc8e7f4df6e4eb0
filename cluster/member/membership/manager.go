// Package membership connects a node to the rest of its cluster.
//
// A [Manager] runs on every node. It opens the cluster port, gossips, renews the node's certificate
// and keeps the node's record up to date. On servers it also admits joining nodes. A node opens no
// port until the first join token is created.
//
// A [Leader] lives for one term. It maintains the Raft configuration, rotates the cluster's keys
// and prepares the changes for membership operations.
package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/cluster/transport/gossip"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// Member is the configuration that a node needs to be part of a multi-node cluster.
type Member struct {
	// Identity is the stored certificate and key. If it is nil, the node issues one when the first
	// join token is created.
	Identity     *trust.Identity
	IdentityFile string // path of the stored identity
	Incarnation  uint64 // counts agent starts, from 1
	Bind         string // listen address of the cluster port, as host:port
	GossipBind   string // listen address of the gossip, as IP:port
	Link         *Link  // the transport that the store was opened with
	Server       string // optional host:port of a server, in case the stored addresses are outdated
	// PickBlock allocates a node's address block from the pool, avoiding taken prefixes.
	PickBlock func(pool, taken []netip.Prefix) (netip.Prefix, error)
	// NewOverlayKey creates an overlay key and returns its public half. It is nil if the overlay is
	// unencrypted.
	NewOverlayKey func(ctx context.Context) (string, error)

	// GossipTiming sets how fast a failed node is detected. The zero value means gossip.LAN.
	GossipTiming gossip.Timing
	// Standby is the crash helper, which vouches for this machine after an agent crash. It may be nil. The name
	// is released as a field of membership.Member, and unrelated to the standby copies of volumes.
	Standby gossip.Standby

	// Listen, Dial and Transport replace the host's network if set.
	Listen    func(ctx context.Context, network, address string) (net.Listener, error)
	Dial      func(ctx context.Context, network, address string) (net.Conn, error)
	Transport gossip.Transport
}

// Config holds the dependencies of a [Manager].
type Config struct {
	ID      string
	Record  state.Node // attributes to register
	Version string
	Member  *Member // nil on a standalone node
	Store   *store.Store
	Key     *seal.Key
	Secrets *sealedvalues.Store
	// Consistent waits until the local view has all committed entries.
	Consistent func(context.Context) error
	// RuntimeFault returns why the node cannot start containers, or nil.
	RuntimeFault func() error
	// UnreachablePeers returns the nodes that do not respond over the overlay.
	UnreachablePeers func() []string
	Now              func() time.Time
	Logger           *slog.Logger
	// BaseLogger lacks the node attribute. It is for the port and the gossip.
	BaseLogger *slog.Logger
}

// Manager maintains one node's membership. Its methods are safe for concurrent use.
type Manager struct {
	control.State
	Member
	// ServeAPI serves the API on a listener. It must be set before Run.
	ServeAPI func(context.Context, net.Listener, func(net.Conn) api.Caller) error
	// ServeReplica serves [ProtoReplica]. It must be set before Run.
	ServeReplica func(context.Context, net.Listener) error

	cfg           Config
	isHandingOver atomic.Bool   // see [Leader.handOverVote]
	admitLock     chan struct{} // serializes joins, which all change the same objects
	portOpened    chan struct{}
	gossipStarted chan struct{}
	caughtUp      chan struct{}
	caughtUpOnce  sync.Once
	eviction      atomic.Pointer[string]    // why the cluster rejects this node, if it does
	leaderlessAt  atomic.Pointer[time.Time] // when it last knew of no leader
	renewals      sync.WaitGroup            // certificate requests in flight
	port          atomic.Pointer[trust.Port]
	gossip        atomic.Pointer[gossip.Gossip]

	mu        sync.Mutex
	listenErr error
	clients   map[string]*peerClient // by node ID
	overlay   overlayKey             // zero until this agent has rotated its key
}

// New returns the manager of a node. It starts nothing.
func New(s control.State, cfg Config) *Manager {
	m := &Manager{
		State:         s,
		cfg:           cfg,
		admitLock:     make(chan struct{}, 1),
		portOpened:    make(chan struct{}),
		gossipStarted: make(chan struct{}),
		caughtUp:      make(chan struct{}),
		clients:       map[string]*peerClient{},
	}
	if cfg.Member != nil {
		m.Member = *cfg.Member
	}
	if m.Listen == nil {
		m.Listen = new(net.ListenConfig).Listen
	}
	return m
}

// Port returns the cluster port, or nil until it is open.
func (m *Manager) Port() *trust.Port { return m.port.Load() }

// Gossip returns the gossip, or nil until it has started.
func (m *Manager) Gossip() *gossip.Gossip { return m.gossip.Load() }

// GossipStarted returns a channel that is closed once Gossip is available.
func (m *Manager) GossipStarted() <-chan struct{} { return m.gossipStarted }

// expectsPeers reports whether the cluster has other nodes, an access token or a usable join token.
func expectsPeers(v *state.View, now time.Time) bool {
	return v.Nodes.Len() > 1 || v.Access.Len() > 0 || hasJoinToken(v, now)
}

// isLone reports whether this node is the only one, is known to be alive, and no other can join. It then needs neither
// gossip nor fast timers. A join token ends that, so both are back before a second node is admitted.
func (m *Manager) isLone(v *state.View) bool {
	self, isKnown := v.Nodes.Get(m.cfg.ID)
	isAlive := isKnown && self.Value.Gone == nil && !self.Value.Unheard // only gossip clears these
	return isAlive && v.Nodes.Len() == 1 && !hasJoinToken(v, m.cfg.Now())
}

func hasJoinToken(v *state.View, now time.Time) bool {
	for _, t := range v.Tokens.All() {
		if t.Value.UsedBy == "" && now.Before(t.Value.Expires) {
			return true
		}
	}
	return false
}

// Run opens the port once peers are expected and serves it until ctx ends. It can be called only
// once.
func (m *Manager) Run(ctx context.Context) error {
	tryEnroll := func(view *state.View) bool {
		if !expectsPeers(view, m.cfg.Now()) {
			return false
		}
		err := m.enroll(view)
		if err != nil {
			m.cfg.Logger.Warn("failed to issue the node certificate; the cluster port stays closed", "err", err)
		}
		return err == nil
	}
	if m.Identity == nil && !control.Until(ctx, m, tryEnroll) {
		return nil
	}
	if m.isServer() {
		if now := m.cfg.Now(); m.Identity.RenewAfter(now) == 0 {
			if err := m.enroll(m.View()); err != nil { // the renewer will try another server
				m.cfg.Logger.Debug("cannot renew the server certificate locally yet", "err", err)
			}
		}
	}
	if m.cfg.Record.Port == "" { // the agent restarts once there is an address, and then checks for a clone
		m.cfg.Logger.Error("the cluster ports stay closed", "err", errNoAddress)
		m.setListenErr(errNoAddress)
		<-ctx.Done()
		return nil
	}
	l, err := m.listen(ctx)
	if err != nil {
		return nil //nolint:nilerr // ctx has ended
	}
	return m.servePort(ctx, l)
}

// listen opens the port, retrying while another process holds it.
func (m *Manager) listen(ctx context.Context) (net.Listener, error) {
	for {
		l, err := m.Listen(ctx, "tcp", m.Bind)
		if err == nil {
			m.setListenErr(nil)
			return l, nil
		}
		err = fmt.Errorf("open the cluster port: %w; if it is in use, choose another with --bind", err)
		m.cfg.Logger.Error("failed to open the cluster port; retrying", "err", err)
		m.setListenErr(err)
		if !ctxtime.Sleep(ctx, listenRetryInterval) {
			return nil, ctx.Err()
		}
	}
}

const listenRetryInterval = 5 * time.Second

var errNoAddress = errors.New("the machine has no address at which other nodes can reach it")

func (m *Manager) setListenErr(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.listenErr = err
}

// ListenFault returns why the cluster port or the gossip port is still closed, or nil.
func (m *Manager) ListenFault() error {
	isClosed := func(member gossip.Member) bool { return member.ID == m.cfg.ID && member.Address == "" }
	if pool := m.Gossip(); pool != nil && slices.ContainsFunc(pool.Members(), isClosed) {
		return fmt.Errorf("--bind: the gossip address %s is busy or absent", m.GossipBind)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.listenErr
}

// portOpenTimeout is how long the port may take to open after the first token is created.
const portOpenTimeout = 10 * time.Second

// AwaitPort waits until nodes can join.
func (m *Manager) AwaitPort(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, portOpenTimeout)
	defer cancel()
	select {
	case <-m.portOpened:
		return nil
	case <-ctx.Done():
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return api.Conflictf("the token was created, but nodes cannot join: %v",
		cmp.Or(m.listenErr, errors.New("the cluster port is not open yet")))
}

func (m *Manager) isServer() bool { return m.Identity.Peer().Role == trust.RoleServer }

// servePort runs the port and every service on it.
func (m *Manager) servePort(ctx context.Context, l net.Listener) error {
	port, err := trust.NewPort(trust.Options{
		Listener: l,
		Identity: m.Identity,
		Dial:     m.Dial,
		Now:      m.cfg.Now,
		Logger:   m.cfg.BaseLogger,
	}, Routes()...)
	if err != nil {
		_ = l.Close()
		return err
	}
	m.port.Store(port)
	m.cfg.Logger.Info("cluster port is open", "listen", l.Addr().String(), "others_reach_it_at", m.cfg.Record.Port)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return port.Run(ctx) })
	m.Link.open(port.Network(ProtoRaft), m.raftAddress)
	close(m.portOpened)
	g.Go(func() error { return m.ServeAPI(ctx, port.Listener(ProtoNode), api.Remote) })
	g.Go(func() error { return m.ServeAPI(ctx, port.Listener(ProtoAPI), api.Remote) })
	g.Go(func() error { return m.ServeReplica(ctx, port.Listener(ProtoReplica)) })
	if m.isServer() {
		g.Go(func() error {
			r := &trust.Registrar{
				Port:    port,
				Backend: Registrar{m},
				Seal:    m.sealCertificate,
				Version: m.cfg.Version,
				Now:     m.cfg.Now,
				Logger:  m.cfg.Logger,
			}
			return r.Run(ctx)
		})
	}
	g.Go(func() error {
		r := &trust.Renewer{Port: port, Ask: m.renewCertificate, Save: func(id *trust.Identity) error {
			return id.Save(m.IdentityFile)
		}, Logger: m.cfg.Logger}
		defer m.renewals.Wait()
		return r.Run(ctx)
	})
	g.Go(func() error { return m.watchState(ctx) })
	return g.Wait()
}
