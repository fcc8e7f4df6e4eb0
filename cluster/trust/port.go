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
	"time"
)

// Route is one of the protocols that a port serves.
type Route struct {
	Proto string // as it stands in the handshake (ALPN)
	// From are the roles of the nodes that may open connections. None = anonymous: no certificate is asked for, and the listener says no word before the
	// protocol begins, so that ordinary clients can use it. What such a route serves must check its callers itself.
	From []Role
	// Ended says that certificates pass that ended at most RenewGrace ago.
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

// Options say what a port is made of. Listener and Identity must be given.
type Options struct {
	Listener net.Listener // plain TCP, or what stands for it; Run closes it
	Identity *Identity
	Dial     func(ctx context.Context, network, address string) (net.Conn, error) // nil = TCP

	Handshake  time.Duration    // longest time for a connection to be made or taken; 0 = 10 s
	Handshakes int              // connections that may be in their handshake at once; 0 = 512
	PerAddress int              // of these, from one address (of IPv6: from one /64); 0 = 64
	Now        func() time.Time // wall clock, for certificates; nil = time.Now
	Logger     *slog.Logger     // nil = none
}

// Port is the one TCP port of a node: mutual TLS 1.3, one net.Listener for each route. All methods are safe for concurrent use.
type Port struct {
	opts   Options
	log    *refusals
	routes map[string]*listener

	rooted chan struct{} // told when the roots have changed, for one who waits for it

	hands *Crowd     // connections in their handshake
	swap  sync.Mutex // held while an identity is made of the present one and put in its place

	mu         sync.Mutex
	identity   *Identity
	configs    map[string]*tls.Config // of the present identity, by route
	conns      map[*conn]bool         // open, of either direction
	nodes      map[string]bool        // revoked
	serials    map[string]bool        // revoked
	ran, ended bool
}

// NewPort makes a port. Connections are taken while it runs, and opened until it ends.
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
		opts: opts, log: &refusals{log: opts.Logger}, routes: map[string]*listener{},
		hands: NewCrowd(opts.Handshakes, opts.PerAddress), conns: map[*conn]bool{}, rooted: make(chan struct{}, 1),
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

// Use swaps the node's identity: connections that begin from now on are made with it. Open ones stay, but for those of peers whose root is trusted no more.
func (p *Port) Use(id *Identity) {
	configs := map[string]*tls.Config{}
	for proto, r := range p.routes {
		anonymous := len(r.From) == 0
		c := &tls.Config{
			MinVersion: tls.VersionTLS13, NextProtos: []string{proto}, Certificates: []tls.Certificate{id.certificate(anonymous)},
			SessionTicketsDisabled: true, // each connection is judged by a certificate of its own
		}
		if !anonymous {
			// The handshake proves that the peer holds the key of its certificate. Whether we trust that is judged after it, where we can say why not.
			c.ClientAuth = tls.RequireAnyClientCert
		}
		configs[proto] = c
	}
	p.mu.Lock()
	p.identity, p.configs = id, configs
	p.mu.Unlock()
	p.cut(p.barred)
}

// UseRoots swaps the roots that the node trusts, as after each change of them in the log. The node's certificate must go back to one of them.
func (p *Port) UseRoots(roots *Roots) error {
	p.swap.Lock()
	defer p.swap.Unlock()
	id, err := p.Identity().WithRoots(roots)
	if err != nil {
		return err
	}
	p.Use(id)
	select {
	case p.rooted <- struct{}{}:
	default: // it is told already
	}
	return nil
}

// renewed takes a new identity, with the roots of the present one where they go together: those come from the node's own log, the new identity's from a
// server that may be behind it. One that can't be saved, as on a full disk, is used and the error returned: the node would be cut off when the one before ends. But not where that is of
// another root: after a start the node would show it again, and servers would take it for one that was made with a stolen key.
func (p *Port) renewed(id *Identity, save func(*Identity) error) error {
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

// Revoke replaces the set of nodes, and of serial numbers of certificates, that are refused, and closes the connections that these have open.
func (p *Port) Revoke(nodes, serials []string) {
	set := func(list []string) map[string]bool {
		m := map[string]bool{}
		for _, s := range list {
			m[s] = true
		}
		return m
	}
	p.mu.Lock()
	p.nodes, p.serials = set(nodes), set(serials)
	p.mu.Unlock()
	p.cut(p.barred)
}

// CloseNode closes the connections from and to a node. It may open others.
//
// Deprecated: Use [Port.Revoke], which also keeps the node from reconnecting.
func (p *Port) CloseNode(node string) {
	p.cut(func(c *conn) error {
		if c.peer == nil || c.peer.Node != node {
			return nil
		}
		return errors.New("connections closed on request")
	})
}

// cut closes the connections that there is something against, without a word to their peers and without waiting for them.
func (p *Port) cut(against func(*conn) error) {
	why, count := map[string]error{}, map[string]int{}
	p.mu.Lock()
	for c := range p.conns {
		if err := against(c); err != nil {
			_ = c.raw.Close() // it is of no use any more, whatever close says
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

// Listener gives the connections of a route. Close ends the route, Accept after it and after Run says net.ErrClosed. It panics where the port has no such route.
func (p *Port) Listener(proto string) net.Listener {
	l := p.routes[proto]
	if l == nil {
		panic("trust: the port has no route " + proto)
	}
	return l
}

// Network is a route as cluster/store wants it: its listener, and a Dial to the same route of other nodes.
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

// listener is a route with the connections that nobody has taken yet.
type listener struct {
	Route
	addr  net.Addr
	queue chan net.Conn
	done  chan struct{}
	once  sync.Once
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case <-l.done: // first: select would choose by chance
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
			_ = c.Close() // nobody will ever read from it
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

// conn is a connection that the port watches over until it is closed.
type conn struct {
	net.Conn          // the encrypted one
	raw      net.Conn // the one below
	port     *Port
	peer     *Peer         // nil = anonymous
	grace    time.Duration // for which the peer's certificate passes after its end
}

func (c *conn) Close() error {
	c.port.mu.Lock()
	delete(c.port.conns, c)
	c.port.mu.Unlock()
	return c.Conn.Close()
}

// PeerOf says which node is at the other end of a connection that a port gave. An anonymous connection, and one of another origin, has none.
func PeerOf(c net.Conn) (Peer, bool) {
	if c, ok := c.(*conn); ok && c.peer != nil {
		return *c.peer, true
	}
	return Peer{}, false
}

// track begins to watch over a connection, unless its peer was barred since it was judged, or the port has ended.
func (p *Port) track(c *conn) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ended {
		return net.ErrClosed
	}
	if err := p.barred(c); err != nil {
		return err
	}
	p.conns[c] = true
	return nil
}

// barred says why a connection may not be open any more: its peer was removed, or is of a root that is not trusted now. p.mu is held.
func (p *Port) barred(c *conn) error {
	switch {
	case c.peer == nil:
	case p.nodes[c.peer.Node] || p.serials[c.peer.Serial]:
		return Refuse(CodeRevoked,
			"node %s or its certificate %s was removed from cluster %s; reset the machine and join it with a token",
			c.peer.Node, c.peer.Serial, c.peer.Cluster)
	case !p.identity.roots.Trust(c.peer.Root):
		return Refuse(CodeOtherCluster, "root %s of the certificate of node %s is no longer trusted; "+
			"unless the node has a new certificate, join it again with a token", c.peer.Root.Short(), c.peer.Node)
	}
	return nil
}

// Run takes connections until ctx ends. It then closes all that the port has open, and returns when all it started has ended. It may be called once.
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
			p.log.say(p.opts.Listener.Addr().String(), "", err)
			select {
			case <-ctx.Done():
			case <-time.After(100 * time.Millisecond):
			}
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

// sweepEvery is how late a connection may be closed whose certificate has ended.
const sweepEvery = time.Minute

// sweep closes connections whose peer's certificate has ended since. Renewal does not disturb a connection, so some are that old; who has a new certificate
// opens another connection at once.
func (p *Port) sweep(ctx context.Context) {
	tick := time.NewTicker(sweepEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			p.closeEnded()
		}
	}
}

func (p *Port) closeEnded() {
	now := p.opts.Now()
	p.cut(func(c *conn) error {
		if c.peer == nil || !now.After(c.peer.NotAfter.Add(c.grace)) {
			return nil
		}
		return fmt.Errorf("the connection's certificate expired at %s", stamp(c.peer.NotAfter))
	})
}

// serve takes one connection through its handshake and hands it to its route.
func (p *Port) serve(ctx context.Context, raw net.Conn) {
	if err := p.hands.Enter(raw); err != nil {
		_ = raw.Close()
		p.log.say(raw.RemoteAddr().String(), "", err)
		return
	}
	defer p.hands.Leave(raw)
	deadline := time.Now().Add(p.opts.Handshake)
	_ = raw.SetDeadline(deadline) // an error means that it is closed, as the handshake will find
	defer context.AfterFunc(ctx, func() { _ = raw.Close() })()
	secure := tls.Server(raw, &tls.Config{MinVersion: tls.VersionTLS13, GetConfigForClient: p.configFor})
	if err := secure.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		p.log.say(raw.RemoteAddr().String(), "", explain(err))
		return
	}
	state := secure.ConnectionState()
	l := p.routes[state.NegotiatedProtocol]
	c := &conn{Conn: secure, raw: raw, port: p}
	err := p.welcome(l, c, state.PeerCertificates)
	if err != nil {
		_ = c.Close()
		p.log.say(raw.RemoteAddr().String(), l.Proto, err)
		return
	}
	_ = raw.SetDeadline(time.Time{})
	late := time.NewTimer(time.Until(deadline))
	defer late.Stop()
	select {
	case l.queue <- c:
		if l.closed() {
			_ = l.Close() // it was closed while we sent: nobody else looks into the queue
		}
	case <-l.done:
		_ = c.Close()
	case <-late.C:
		_ = c.Close()
		p.log.say(raw.RemoteAddr().String(), l.Proto,
			Refuse(CodeBusy, "timed out waiting for the connection to be accepted"))
	}
}

// configFor chooses the route by what the client offers. The protocols of no route end the handshake with TLS's own alert for that.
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

// greeting is the word of the listener after the handshake.
type greeting struct {
	Refused *Refusal `json:"refused,omitempty"`
}

const maxGreeting = 4 << 10

// welcome judges a connection and tells its peer.
func (p *Port) welcome(l *listener, c *conn, chain []*x509.Certificate) error {
	if len(l.From) == 0 {
		if l.closed() {
			return net.ErrClosed
		}
		return p.track(c)
	}
	err := p.judge(l, c, chain)
	g := greeting{}
	if err != nil {
		var ok bool
		if g.Refused, ok = errors.AsType[*Refusal](err); !ok {
			g.Refused = Refuse(CodeBusy, "the node is stopping")
		}
	}
	return errors.Join(err, writeFrame(c, maxGreeting, g))
}

func (p *Port) judge(l *listener, c *conn, chain []*x509.Certificate) error {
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

// Dial opens a connection to a route of the port at an address and waits until that says that it is welcome. node is the id of the node that must answer; ""
// = any node of the cluster. The error wraps the Refusal of either side, where there is one.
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
		InsecureSkipVerify:   true, // that looks for host names; VerifyConnection looks for a node of the cluster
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
	err = c.greet(ctx)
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

// greet makes the handshake of the dialling side and waits for the word of the other.
func (c *conn) greet(ctx context.Context) error {
	if err := c.Conn.(*tls.Conn).HandshakeContext(ctx); err != nil {
		return err
	}
	var g greeting
	if err := readFrame(c.Conn, maxGreeting, &g); err != nil {
		return err
	}
	if g.Refused != nil {
		return g.Refused.heard()
	}
	return nil
}

// ClientConfig is for a client without a certificate of an anonymous route, as the CLI: it trusts any node of the cluster and nobody else.
func (r *Roots) ClientConfig(proto string, now func() time.Time) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{proto},
		InsecureSkipVerify: true, // that looks for host names; VerifyConnection looks for a node of the cluster
		VerifyConnection: func(state tls.ConnectionState) error {
			peer, err := r.verify(state.PeerCertificates, x509.ExtKeyUsageServerAuth)
			if err != nil {
				return err
			}
			return peer.checkTime(now(), 0)
		},
	}
}
