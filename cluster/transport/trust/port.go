package trust

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// Route is one of the protocols that a port serves.
type Route struct {
	Proto string // the ALPN protocol name
	// From lists the roles that may connect. If it is empty, the route is anonymous: it requests no client certificate
	// and sends no greeting, so ordinary clients can use it. The handler of such a route must authenticate its callers.
	From []Role
	// Ended also accepts certificates that expired at most RenewGrace ago.
	Ended bool
}

// The routes that this package serves itself, see Registrar.
const (
	ProtoJoin  = "gitopsd-join/1"
	ProtoRenew = "gitopsd-renew/1"
)

// JoinRoutes are those that a Registrar serves.
func JoinRoutes() []Route {
	return []Route{{Proto: ProtoJoin}, {Proto: ProtoRenew, From: []Role{RoleServer, RoleWorker}, Ended: true}}
}

// Options configure a port. Listener and Identity are required.
type Options struct {
	Listener net.Listener // plain TCP or a substitute; Run closes it
	Identity *Identity
	Dial     func(ctx context.Context, network, address string) (net.Conn, error) // nil = TCP

	Handshake  time.Duration    // timeout for dialing or accepting a connection; 0 = 10 s
	Handshakes int              // connections that may be in their handshake at once; 0 = 512
	PerAddress int              // of these, from one address (of IPv6: from one /64); 0 = 64
	Now        func() time.Time // wall clock, for certificates; nil = time.Now
	Logger     *slog.Logger     // nil = none
}

// Port is the one TCP port of a node: mutual TLS 1.3, one net.Listener for each route. All methods are safe for concurrent use.
type Port struct {
	opts   Options
	log    *refusalLog
	routes map[string]*listener

	rootsChanged periodic.Signal // wakes the Renewer
	hasNewRoots  atomic.Bool

	handshakes *Crowd     // limits concurrent handshakes
	swap       sync.Mutex // held while a new identity is derived from the current one and installed

	mu         sync.Mutex
	identity   *Identity
	configs    map[string]*tls.Config // of the present identity, by route
	conns      map[*conn]bool         // open, of either direction
	nodes      map[string]bool        // revoked
	ran, ended bool
}

// NewPort creates a port. It accepts connections while Run runs, and can dial until Run ends.
func NewPort(opts Options, routes ...Route) (*Port, error) {
	if opts.Listener == nil || opts.Identity == nil {
		return nil, errors.New("create cluster port: a listener and an identity are required")
	}
	if opts.Dial == nil {
		opts.Dial = new(net.Dialer).DialContext
	}
	if opts.Now == nil {
		opts.Now = time.Now
	}
	if opts.Logger == nil {
		opts.Logger = slog.New(slog.DiscardHandler)
	}
	opts.Handshake = cmp.Or(opts.Handshake, 10*time.Second)
	opts.Handshakes = cmp.Or(opts.Handshakes, 512)
	opts.PerAddress = cmp.Or(opts.PerAddress, 64)
	p := &Port{
		opts: opts, log: &refusalLog{log: opts.Logger}, routes: map[string]*listener{},
		handshakes: NewCrowd(opts.Handshakes, opts.PerAddress), conns: map[*conn]bool{}, rootsChanged: periodic.NewSignal(),
	}
	for _, r := range routes {
		if p.routes[r.Proto] != nil || r.Proto == "" {
			return nil, fmt.Errorf("create cluster port: route %q is duplicated or unnamed", r.Proto)
		}
		p.routes[r.Proto] = &listener{Route: r, addr: opts.Listener.Addr(), queue: make(chan net.Conn, 64), done: make(chan struct{})}
	}
	p.Use(opts.Identity)
	return p, nil
}

// Use installs an identity for new connections. Open connections stay, unless their peer's root is no longer trusted.
func (p *Port) Use(id *Identity) {
	configs := map[string]*tls.Config{}
	for proto, r := range p.routes {
		anonymous := len(r.From) == 0
		c := &tls.Config{
			MinVersion: tls.VersionTLS13, NextProtos: []string{proto}, Certificates: []tls.Certificate{id.certificate(anonymous)},
			SessionTicketsDisabled: true, // every connection must present its own certificate
		}
		if !anonymous {
			// The handshake proves only that the peer holds its certificate's key. The chain is verified afterward,
			// when the reason for a rejection can be sent.
			c.ClientAuth = tls.RequireAnyClientCert
		}
		configs[proto] = c
	}
	p.mu.Lock()
	p.identity, p.configs = id, configs
	p.mu.Unlock()
	p.closeMatching(p.checkRevoked)
}

// UseRoots replaces the trusted roots, as after they change in the Raft log. The node's certificate must chain to one
// of them.
func (p *Port) UseRoots(roots *Roots) error {
	p.swap.Lock()
	defer p.swap.Unlock()
	id, err := p.Identity().WithRoots(roots)
	if err != nil {
		return err
	}
	p.Use(id)
	p.hasNewRoots.Store(true)
	p.rootsChanged.Set()
	return nil
}

// installRenewed installs a renewed identity. It keeps the current roots if the certificate chains to them: they come
// from the node's own Raft log, whereas the issuing server may lag behind.
//
// If saving fails, as on a full disk, the identity is still installed and the error is returned. Otherwise the node
// would be disconnected when the old certificate expires. The exception is a change of root: after a restart the node
// would present the old certificate again, and servers would treat it as forged with a stolen CA key.
func (p *Port) installRenewed(id *Identity, save func(*Identity) error) error {
	p.swap.Lock()
	defer p.swap.Unlock()
	if same, err := id.WithRoots(p.Identity().roots); err == nil {
		id = same
	}
	err := save(id)
	if err == nil || id.peer.Root == p.Identity().peer.Root {
		p.Use(id)
	}
	return err
}

// Identity is what the port uses now.
func (p *Port) Identity() *Identity {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.identity
}

// Revoke replaces the revoked node IDs, and closes their open connections.
func (p *Port) Revoke(nodes []string) {
	revoked := map[string]bool{}
	for _, node := range nodes {
		revoked[node] = true
	}
	p.mu.Lock()
	p.nodes = revoked
	p.mu.Unlock()
	p.closeMatching(p.checkRevoked)
}

// closeMatching closes the connections for which check returns an error. It sends no TLS close_notify and does not wait
// for the peers.
func (p *Port) closeMatching(check func(*conn) error) {
	why, count := map[string]error{}, map[string]int{}
	p.mu.Lock()
	for c := range p.conns {
		if err := check(c); err != nil {
			_ = c.raw.Close() // the connection is discarded even if Close fails
			delete(p.conns, c)
			why[c.peer.Node] = err
			count[c.peer.Node]++
		}
	}
	p.mu.Unlock()
	for node, err := range why {
		p.opts.Logger.Info("closed node connections", "node", node, "connections", count[node], "error", err)
	}
}

// Listener returns the listener of a route. Closing it stops the route. After that, or after Run ends, Accept returns
// net.ErrClosed. Listener panics if the port has no such route.
func (p *Port) Listener(proto string) net.Listener {
	l := p.routes[proto]
	if l == nil {
		panic("trust: the port has no route " + proto)
	}
	return l
}

// Network returns a route as a store.Network: its listener, and a Dial to the same route on other nodes.
func (p *Port) Network(proto string) *Network { return &Network{p.Listener(proto), p, proto} }

// Network is a route in both directions.
type Network struct {
	net.Listener
	port  *Port
	proto string
}

// Dial opens a connection to the route on the node with that id.
func (n *Network) Dial(node, address string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return n.port.Dial(ctx, n.proto, address, node)
}

// listener is a route with its queue of connections that wait for Accept.
type listener struct {
	Route
	addr  net.Addr
	queue chan net.Conn
	done  chan struct{}
	once  sync.Once
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case <-l.done: // checked first, because select chooses among ready cases at random
		return nil, net.ErrClosed
	default:
	}
	select {
	case c := <-l.queue:
		return c, nil
	case <-l.done:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.once.Do(func() { close(l.done) })
	for {
		select {
		case c := <-l.queue:
			_ = c.Close() // it will never be accepted
		default:
			return nil
		}
	}
}

func (l *listener) Addr() net.Addr { return l.addr }

func (l *listener) closed() bool {
	select {
	case <-l.done:
		return true
	default:
		return false
	}
}

// conn is a connection that the port tracks until it is closed.
type conn struct {
	net.Conn          // the TLS connection
	raw      net.Conn // the underlying connection
	port     *Port
	peer     *Peer         // nil = anonymous
	grace    time.Duration // how long the peer's certificate is accepted after it expires
}

func (c *conn) Close() error {
	c.port.mu.Lock()
	delete(c.port.conns, c)
	c.port.mu.Unlock()
	return c.Conn.Close()
}

// PeerOf returns the peer of a connection from a Port. It returns false for anonymous connections and those from
// elsewhere.
func PeerOf(c net.Conn) (Peer, bool) {
	if c, ok := c.(*conn); ok && c.peer != nil {
		return *c.peer, true
	}
	return Peer{}, false
}

// track registers a connection, unless its peer was revoked after verification or the port has stopped.
func (p *Port) track(c *conn) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ended {
		return net.ErrClosed
	}
	if err := p.checkRevoked(c); err != nil {
		return err
	}
	p.conns[c] = true
	return nil
}

// checkRevoked returns an error if a connection's peer was removed or its root is no longer trusted. p.mu must be held.
func (p *Port) checkRevoked(c *conn) error {
	switch {
	case c.peer == nil:
	case p.nodes[c.peer.Node]:
		return Refuse(CodeRevoked,
			"node %s or its certificate %s was removed from cluster %s; `gitopsd teardown` prints how to join it with a token",
			c.peer.Node, c.peer.Serial, c.peer.Cluster)
	case !p.identity.roots.Trust(c.peer.Root):
		return Refuse(CodeOtherCluster, "root %s of the certificate of node %s is no longer trusted; "+
			"unless the node has a new certificate, join it again with a token", c.peer.Root.Short(), c.peer.Node)
	}
	return nil
}

// Run accepts connections until ctx ends. It then closes all connections, and returns after its goroutines have exited.
// It may be called once.
func (p *Port) Run(ctx context.Context) error {
	p.mu.Lock()
	again := p.ran
	p.ran = true
	p.mu.Unlock()
	if again {
		return errors.New("run cluster port: already started")
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var work sync.WaitGroup
	defer work.Wait()
	work.Go(func() { p.sweep(ctx) })
	work.Go(func() {
		<-ctx.Done()
		p.end()
	})
	for {
		raw, err := p.opts.Listener.Accept()
		switch {
		case err == nil:
			work.Go(func() { p.serve(ctx, raw) })
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, net.ErrClosed):
			cancel()
			return fmt.Errorf("run cluster port %s: %w", p.opts.Listener.Addr(), err)
		default: // as with too many open files
			p.log.record(p.opts.Listener.Addr().String(), "", err)
			ctxtime.Sleep(ctx, 100*time.Millisecond)
		}
	}
}

// end closes everything.
func (p *Port) end() {
	_ = p.opts.Listener.Close()
	p.mu.Lock()
	p.ended = true
	open := slices.Collect(maps.Keys(p.conns))
	clear(p.conns)
	p.mu.Unlock()
	for _, c := range open {
		_ = c.raw.Close()
	}
	for _, l := range p.routes {
		_ = l.Close()
	}
}

// sweepEvery bounds how long a connection stays open after its certificate expires.
const sweepEvery = time.Minute

// sweep closes connections whose peer certificate has expired. Renewal leaves connections open, so some get that old. A
// peer with a renewed certificate reconnects at once.
func (p *Port) sweep(ctx context.Context) {
	periodic.Work{Name: "expired-connections", Interval: sweepEvery}.Do(ctx, func(*state.View) { p.closeExpired() })
}

func (p *Port) closeExpired() {
	now := p.opts.Now()
	p.closeMatching(func(c *conn) error {
		if c.peer == nil || !now.After(c.peer.NotAfter.Add(c.grace)) {
			return nil
		}
		return fmt.Errorf("the connection's certificate expired at %s", stamp(c.peer.NotAfter))
	})
}

// serve takes one connection through its handshake and hands it to its route.
func (p *Port) serve(ctx context.Context, raw net.Conn) {
	if err := p.handshakes.Enter(raw); err != nil {
		_ = raw.Close()
		p.log.record(raw.RemoteAddr().String(), "", err)
		return
	}
	defer p.handshakes.Leave(raw)
	deadline := time.Now().Add(p.opts.Handshake)
	_ = raw.SetDeadline(deadline) // an error means that it is closed, as the handshake will find
	defer context.AfterFunc(ctx, func() { _ = raw.Close() })()
	secure := tls.Server(raw, &tls.Config{MinVersion: tls.VersionTLS13, GetConfigForClient: p.configFor})
	if err := secure.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		p.log.record(raw.RemoteAddr().String(), "", explain(err))
		return
	}
	state := secure.ConnectionState()
	l := p.routes[state.NegotiatedProtocol]
	c := &conn{Conn: secure, raw: raw, port: p}
	err := p.admit(l, c, state.PeerCertificates)
	if err != nil {
		_ = c.Close()
		p.log.record(raw.RemoteAddr().String(), l.Proto, err)
		return
	}
	_ = raw.SetDeadline(time.Time{})
	late := time.NewTimer(time.Until(deadline))
	defer late.Stop()
	select {
	case l.queue <- c:
		if l.closed() {
			_ = l.Close() // closed during the send, so nothing else drains the queue
		}
	case <-l.done:
		_ = c.Close()
	case <-late.C:
		_ = c.Close()
		p.log.record(raw.RemoteAddr().String(), l.Proto,
			Refuse(CodeBusy, "timed out waiting for the connection to be accepted"))
	}
}

// configFor selects the route by the client's ALPN protocols. If none matches, the handshake fails with the
// no_application_protocol alert.
func (p *Port) configFor(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, proto := range hello.SupportedProtos {
		if c := p.configs[proto]; c != nil {
			return c, nil
		}
	}
	if len(hello.SupportedProtos) == 0 {
		return nil, errors.New("the client did not specify a protocol (ALPN)")
	}
	return &tls.Config{MinVersion: tls.VersionTLS13, NextProtos: []string{ProtoJoin}}, nil
}

// greeting is the listener's frame after the handshake. It accepts or refuses the connection.
type greeting struct {
	Refused *Refusal `json:"refused,omitempty"`
}

const maxGreeting = 4 << 10

// admit authorizes a connection and sends the greeting.
func (p *Port) admit(l *listener, c *conn, chain []*x509.Certificate) error {
	if len(l.From) == 0 {
		if l.closed() {
			return net.ErrClosed
		}
		return p.track(c)
	}
	err := p.authorize(l, c, chain)
	g := greeting{}
	if err != nil {
		var ok bool
		if g.Refused, ok = errors.AsType[*Refusal](err); !ok {
			g.Refused = Refuse(CodeBusy, "the node is stopping")
		}
	}
	writeErr := writeFrame(c, maxGreeting, g)
	return errors.Join(err, writeErr)
}

func (p *Port) authorize(l *listener, c *conn, chain []*x509.Certificate) error {
	self := p.Identity()
	peer, err := self.roots.verify(chain, x509.ExtKeyUsageClientAuth)
	if err != nil {
		return err
	}
	if l.Ended {
		c.grace = RenewGrace
	}
	if err := peer.checkTime(p.opts.Now(), c.grace); err != nil {
		return err
	}
	if !slices.Contains(l.From, peer.Role) {
		return Refuse(CodeRole, "node %s is a %s, but %s requires role %v", peer.Node, peer.Role, l.Proto, l.From)
	}
	if l.closed() {
		return Refuse(CodeNoRoute, "node %s is not serving %s", self.peer.Node, l.Proto)
	}
	c.peer = &peer
	return p.track(c)
}

// Dial connects to a route at an address and waits until the listener accepts the connection. node is the ID that the
// peer must have, or "" for any node of the cluster. The error wraps the Refusal of either side, if any.
func (p *Port) Dial(ctx context.Context, proto, address, node string) (net.Conn, error) {
	c, err := p.dial(ctx, proto, address, node)
	if err != nil {
		return nil, fmt.Errorf("dial %s at %s: %w", proto, cmp.Or(node, "any node")+" "+address, explain(err))
	}
	return c, nil
}

func (p *Port) dial(ctx context.Context, proto, address, node string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, p.opts.Handshake)
	defer cancel()
	self := p.Identity()
	c := &conn{port: p}
	own := self.certificate(false)
	config := &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{proto},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &own, nil },
		InsecureSkipVerify:   true, // skips host name checks; VerifyConnection requires a node of the cluster
		VerifyConnection: func(state tls.ConnectionState) error {
			peer, err := self.roots.verify(state.PeerCertificates, x509.ExtKeyUsageServerAuth)
			if err == nil {
				err = peer.checkTime(p.opts.Now(), 0)
			}
			if err == nil && node != "" && peer.Node != node {
				err = Refuse(CodeOtherNode, "found node %s instead of %s: the address now belongs to another machine",
					peer.Node, node)
			}
			c.peer = &peer
			return err
		},
	}
	raw, err := p.opts.Dial(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	c.raw, c.Conn = raw, tls.Client(raw, config)
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	err = c.handshake(ctx)
	if !stop() {
		err = fmt.Errorf("timed out: %w", ctx.Err())
	}
	if err == nil {
		err = p.track(c)
	}
	if err != nil {
		_ = raw.Close()
		return nil, err
	}
	return c, nil
}

// handshake performs the client handshake and waits for the listener's greeting.
func (c *conn) handshake(ctx context.Context) error {
	if err := c.Conn.(*tls.Conn).HandshakeContext(ctx); err != nil {
		return err
	}
	var g greeting
	if err := readFrame(c.Conn, maxGreeting, &g); err != nil {
		return err
	}
	if g.Refused != nil {
		return g.Refused.sanitized()
	}
	return nil
}

// ClientConfig returns the TLS configuration for a client of an anonymous route, such as the CLI. It presents no
// certificate and trusts only nodes of the cluster.
func (r *Roots) ClientConfig(proto string, now func() time.Time) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{proto},
		InsecureSkipVerify: true, // skips host name checks; VerifyConnection requires a node of the cluster
		VerifyConnection: func(state tls.ConnectionState) error {
			peer, err := r.verify(state.PeerCertificates, x509.ExtKeyUsageServerAuth)
			if err != nil {
				return err
			}
			return peer.checkTime(now(), 0)
		},
	}
}
