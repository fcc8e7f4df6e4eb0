package names

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/fsnotify/fsnotify"
	"github.com/miekg/dns"
)

// Config of a server.
type Config struct {
	Path       string       // the names file, see WriteFile
	ResolvConf string       // the host's; empty = /etc/resolv.conf
	Port       uint16       // of DNS on the gateways; 0 = ListenPort, and 53 unless Table.Redirected
	Log        *slog.Logger // nil = discard
}

// server holds the running listeners. Only Serve's goroutine changes it; handlers read current.
type server struct {
	cfg     Config
	log     *slog.Logger
	current atomic.Pointer[directory]
	forward *forwarder
	turn    atomic.Uint32

	running   sync.WaitGroup
	listeners map[netip.AddrPort]*gatewayServer
	proxies   map[proxyKey]*proxy
	proxied   chan struct{}       // a slot for each connection of the proxy
	failed    map[string]struct{} // bind failures by log text, so that each is logged once
}

// Serve serves DNS and proxies ports according to the names file, until ctx ends. It returns after its goroutines have
// exited, and fails only if it cannot watch the file. Addresses that are in use are logged and retried.
func Serve(ctx context.Context, cfg Config) error {
	if cfg.ResolvConf == "" {
		cfg.ResolvConf = "/etc/resolv.conf"
	}
	s := &server{cfg: cfg, log: cfg.Log, forward: newForwarder(cfg.ResolvConf), listeners: map[netip.AddrPort]*gatewayServer{},
		proxies: map[proxyKey]*proxy{}, proxied: make(chan struct{}, maxProxied), failed: map[string]struct{}{}}
	if s.log == nil {
		s.log = slog.New(slog.DiscardHandler)
	}
	s.current.Store(newDirectory(Table{}))
	dir := filepath.Dir(cfg.Path)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("create the DNS table's directory: %w", err)
	}
	watch, err := fsnotify.NewWatcher()
	if err != nil {
		return fmt.Errorf("watch the DNS table: %w", err)
	}
	defer watch.Close()
	// The directory, not the file: the file is replaced.
	if err := watch.Add(dir); err != nil {
		return fmt.Errorf("watch the DNS table: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer s.stop()
	defer cancel()
	s.load()
	s.reconcile(ctx)
	for {
		var retry <-chan time.Time
		if len(s.failed) > 0 {
			retry = time.After(time.Second)
		}
		select {
		case <-ctx.Done():
			return nil
		case ev := <-watch.Events:
			if filepath.Base(ev.Name) != filepath.Base(cfg.Path) || !ev.Has(fsnotify.Create|fsnotify.Write) {
				continue
			}
			s.load()
			s.reconcile(ctx)
		case err := <-watch.Errors: // events were lost
			s.log.Warn("failed to watch the DNS table; reloading it", "error", err)
			s.load()
			s.reconcile(ctx)
		case <-retry:
			s.reconcile(ctx)
		}
	}
}

// load reads the names file. If that fails, the current table stays.
func (s *server) load() {
	data, err := os.ReadFile(s.cfg.Path)
	if errors.Is(err, os.ErrNotExist) {
		return
	}
	if err == nil {
		var t Table
		if t, err = Decode(data); err == nil {
			s.current.Store(newDirectory(t))
			return
		}
	}
	s.log.Error("failed to load the DNS table; keeping the previous records", "error", err)
}

// reconcile makes the listeners fit the table.
func (s *server) reconcile(ctx context.Context) {
	d := s.current.Load()
	tried := map[string]struct{}{}
	wanted := s.listenAddresses(d)
	for addr, g := range s.listeners {
		if !wanted[addr] {
			g.close()
			delete(s.listeners, addr)
		}
	}
	for addr := range wanted {
		if s.listeners[addr] != nil {
			continue
		}
		g, err := s.listen(ctx, addr)
		if err != nil {
			s.bindFailed(tried, "DNS", addr.String(), err)
			continue
		}
		s.listeners[addr] = g
	}
	s.reconcileProxies(ctx, d, tried)
	s.failed = tried
}

func (s *server) listenAddresses(d *directory) map[netip.AddrPort]bool {
	out := map[netip.AddrPort]bool{}
	for gateway := range d.gateways {
		out[netip.AddrPortFrom(gateway, cmp.Or(s.cfg.Port, ListenPort))] = true
		if s.cfg.Port == 0 && !d.table.Redirected {
			out[netip.AddrPortFrom(gateway, 53)] = true
		}
	}
	return out
}

func (s *server) bindFailed(tried map[string]struct{}, what, at string, err error) {
	key := what + " " + at + " " + err.Error()
	tried[key] = struct{}{}
	if _, logged := s.failed[key]; !logged {
		s.log.Error("failed to listen; retrying", "what", what, "address", at, "error", err)
	}
}

func (s *server) stop() {
	for _, g := range s.listeners {
		g.close()
	}
	for _, p := range s.proxies {
		p.close()
	}
	s.running.Wait()
}

// gatewayServer is DNS on one gateway, over UDP and TCP.
type gatewayServer struct {
	packets net.PacketConn
	stream  net.Listener
	servers []*dns.Server
}

// close stops listening at once, and requests in flight soon after. server.running tracks when they have ended.
func (g *gatewayServer) close() {
	done, cancel := context.WithCancel(context.Background())
	cancel()
	for _, srv := range g.servers {
		_ = srv.ShutdownContext(done) // wakes idle TCP connections; fails when it is not up yet
	}
	g.packets.Close()
	g.stream.Close()
}

// udpReadTimeout replaces the library's two seconds, after which it would wake only to read again.
const udpReadTimeout = 24 * time.Hour

// maxStreams bounds the TCP connections of one network, so that its tasks cannot use up the keeper's files.
const maxStreams = 128

func (s *server) listen(ctx context.Context, addr netip.AddrPort) (*gatewayServer, error) {
	gateway, at := addr.Addr(), addr.String()
	lc := net.ListenConfig{Control: prepareSocket}
	packets, err := lc.ListenPacket(ctx, "udp4", at)
	if err != nil {
		return nil, err
	}
	stream, err := lc.Listen(ctx, "tcp4", at)
	if err != nil {
		packets.Close()
		return nil, err
	}
	handler := dns.HandlerFunc(func(w dns.ResponseWriter, req *dns.Msg) { s.handle(ctx, gateway, w, req) })
	servers := []*dns.Server{
		{PacketConn: packets, Handler: handler, UDPSize: ednsSize, ReadTimeout: udpReadTimeout},
		{Listener: &limited{Listener: stream, slots: make(chan struct{}, maxStreams)}, Handler: handler},
	}
	for _, srv := range servers {
		s.running.Go(func() {
			if err := srv.ActivateAndServe(); err != nil && !errors.Is(err, net.ErrClosed) {
				s.log.Error("DNS server failed", "address", at, "error", err)
			}
		})
	}
	return &gatewayServer{packets, stream, servers}, nil
}

// prepareSocket allows listening on an address before its bridge has it, and keeps the socket valid when the bridge is
// recreated. It also makes room for a burst of queries, of which the default buffer holds about 250.
func prepareSocket(_, _ string, c syscall.RawConn) error {
	const bufferSize = 2 << 20
	var serr error
	err := c.Control(func(fd uintptr) {
		if syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUFFORCE, bufferSize) != nil {
			_ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, bufferSize) // up to the host's limit
		}
		serr = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_IP, syscall.IP_FREEBIND, 1)
	})
	return cmp.Or(err, serr)
}

func (s *server) handle(ctx context.Context, gateway netip.Addr, w dns.ResponseWriter, req *dns.Msg) {
	d := s.current.Load()
	if req.Response {
		return // responding to a response could loop between two servers
	}
	if req.Opcode != dns.OpcodeQuery || len(req.Question) != 1 {
		m := new(dns.Msg)
		m.SetRcode(req, dns.RcodeNotImplemented)
		s.write(w, req, m)
		return
	}
	client := addrOf(w.RemoteAddr())
	req, restore := d.clients[client].followAlias(req)
	r := d.answer(gateway, client, req.Question[0], int(s.turn.Add(1)>>1)) // A and AAAA come in pairs
	if !r.forward {
		s.write(w, req, restore(d.reply(req, r)))
		return
	}
	servers := r.resolvers
	if len(servers) == 0 {
		servers = d.table.Resolvers
	}
	isOwn := func(a netip.Addr) bool { return d.gateways[a] != nil || a == DockerResolver }
	queue := client
	if d.clients[client] == nil { // unknown addresses share a queue, which bounds the number of queues
		queue = gateway
	}
	m, err := s.forward.forward(ctx, queue, req, servers, isOwn, func(ctx context.Context, req *dns.Msg, server string) (*dns.Msg, error) {
		return d.clients[client].exchange(ctx, req, server, isOwn)
	})
	if errors.Is(err, errBusy) {
		return // the client repeats an unanswered query after a pause, but a failed one at once
	}
	if err != nil {
		s.log.Debug("failed to forward a DNS query", "name", req.Question[0].Name, "error", err)
		m = new(dns.Msg)
		m.SetRcode(req, dns.RcodeServerFailure)
		m.RecursionAvailable = true
	}
	s.write(w, req, restore(m))
}

// write sends a response, truncated to the client's size limit.
func (s *server) write(w dns.ResponseWriter, req, m *dns.Msg) {
	size := dns.MaxMsgSize
	if _, udp := w.RemoteAddr().(*net.UDPAddr); udp {
		size = dns.MinMsgSize
		if opt := req.IsEdns0(); opt != nil {
			size = max(size, min(int(opt.UDPSize()), ednsSize))
		}
	}
	m.Compress = true
	m.Truncate(size)
	if err := w.WriteMsg(m); err != nil {
		s.log.Debug("failed to send a DNS response", "client", w.RemoteAddr().String(), "error", err)
	}
}

// limited accepts no more connections than it has slots.
type limited struct {
	net.Listener
	slots chan struct{}
}

// Accept takes a connection; one too many is closed at once.
func (l *limited) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		select {
		case l.slots <- struct{}{}:
			return &slotted{Conn: c, slots: l.slots}, nil
		default:
			c.Close()
		}
	}
}

type slotted struct {
	net.Conn
	slots chan struct{}
	once  sync.Once
}

// Close gives the slot back.
func (c *slotted) Close() error {
	c.once.Do(func() { <-c.slots })
	return c.Conn.Close()
}
