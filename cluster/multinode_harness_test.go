package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/keeper/lease"
	"github.com/gitopsd/gitopsd/cluster/member/membership"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/cluster/transport/gossip"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/fixtures/kit/bubble"
	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// world is a cluster of whole nodes in this process, put together as cmd/gitopsd does it. They talk over loopback, or in a bubble over a network in memory. Only what
// runs containers is not real.
type world struct {
	t      testing.TB
	net    *bubble.Network // nil = loopback
	hub    *hub
	engine *policy.Engine
	log    *slog.Logger

	controllers []control.Controller
	routes      func(*machine) []api.Route
	leases      *lease.Book // for a world of one machine
	noWorkers   bool        // workers never start, so the test reports for the tasks
	inMemory    bool        // the disks: one can't stand for those of a hundred machines

	mu     sync.Mutex
	offset time.Duration // the wall clock's of all machines, against the real one
}

// builtin is the policy of all worlds: it is compiled once.
var builtin = sync.OnceValues(func() (*policy.Engine, error) { return policy.New(context.Background(), policy.Options{}) })

func newWorld(t testing.TB) *world {
	t.Helper()
	if t, is := t.(*testing.T); is {
		if testing.Short() {
			t.Skip("waits for real sockets and timers")
		}
		t.Parallel()
	}
	return newWorldOn(t, nil)
}

func newWorldOn(t testing.TB, net *bubble.Network) *world {
	t.Helper()
	engine, err := builtin()
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	return &world{t: t, inMemory: net != nil, net: net, hub: &hub{heads: map[string]revision{}, kicks: make(chan struct{}, 1)}, engine: engine, log: log}
}

func (w *world) wall() time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	return time.Now().Add(w.offset)
}

func (w *world) later(d time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.offset += d
}

// machine is one of the world's, with what is on its disk. Its agent may run.
type machine struct {
	*Node
	w       *world
	name    string
	dir     string
	run     string // of running tasks; the worker wants a tmpfs
	address string // its own on the loopback link
	port    int
	key     *seal.Key
	joinKey *trust.Key
	held    *trust.Identity
	starts  uint64
	format  int // that its record claims, if not the current one
	stop    func()
	images  *stock
	noKey   error        // why it can make no key of the overlay
	server  string       // Member.Server
	skew    atomic.Int64 // its wall clock's against that of the world, in nanoseconds

	// nil = those of the real network
	listen func(ctx context.Context, network, address string) (net.Listener, error)
	dial   func(ctx context.Context, network, address string) (net.Conn, error)
}

// stock are the images of a machine: digests by reference, and what was taken from others. A piece is called as its digest, and has it as its content.
type stock struct {
	runtime.Images
	mu    sync.Mutex
	here  map[string]string
	taken []string
}

func (s *stock) Local(_ context.Context, ref, _ string) (runtime.Image, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, pinned, ok := strings.Cut(ref, "@"); ok {
		for _, digest := range s.here {
			if digest == pinned {
				return runtime.Image{Ref: ref, Digest: digest}, nil
			}
		}
	}
	if digest := s.here[ref]; digest != "" {
		return runtime.Image{Ref: ref, Digest: digest}, nil
	}
	return runtime.Image{}, runtime.ErrNotFound
}

func (s *stock) Content(_ context.Context, digest string) (io.ReadCloser, int64, error) {
	return io.NopCloser(strings.NewReader(digest)), int64(len(digest)), nil
}

func (s *stock) Take(ctx context.Context, ref, digest, _ string, open func(context.Context, string) (io.ReadCloser, int64, error)) (runtime.Image, error) {
	piece, size, err := open(ctx, digest)
	if err != nil {
		return runtime.Image{}, err
	}
	defer piece.Close()
	b, err := io.ReadAll(piece)
	if err != nil || string(b) != digest || int(size) != len(b) {
		return runtime.Image{}, fmt.Errorf("%d bytes of %d: %q: %w", len(b), size, b, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.taken = append(s.taken, digest)
	s.here[ref] = digest
	return runtime.Image{Ref: ref, Digest: digest}, nil
}

// machines counts those of this process. Each has an address of its own, so that one port does for all; the port keeps other processes apart.
var (
	machines  atomic.Int32
	ownSubnet = [2]int{1 + rand.IntN(250), 1 + rand.IntN(250)}
	ownPort   = 20000 + 2*rand.IntN(5000)
)

func (w *world) machine(name string) *machine {
	w.t.Helper()
	n := int(machines.Add(1))
	address := fmt.Sprintf("127.%d.%d.%d", ownSubnet[0], (ownSubnet[1]+n/250)%256, 1+n%250)
	m := &machine{w: w, name: name, port: ownPort, address: address, stop: func() {}, images: &stock{here: map[string]string{}}}
	if w.net != nil {
		host := w.net.Host(m.address)
		m.listen, m.dial = host.Listen, host.Dial
	}
	var err error
	if m.run, err = os.MkdirTemp("/dev/shm", "gitopsd-test-"); err != nil {
		w.t.Skipf("needs a tmpfs in /dev/shm: %v", err)
	}
	w.t.Cleanup(func() { _ = os.RemoveAll(m.run) })
	if m.dir = w.t.TempDir(); w.inMemory {
		m.dir = filepath.Join(m.run, "disk")
		if err := os.Mkdir(m.dir, 0o700); err != nil {
			w.t.Fatal(err)
		}
	}
	if m.key, err = seal.LoadKey(filepath.Join(m.dir, "key")); err != nil {
		w.t.Fatal(err)
	}
	if m.joinKey, err = trust.NewKey(); err != nil {
		w.t.Fatal(err)
	}
	return m
}

func (m *machine) clock() time.Time { return m.w.wall().Add(time.Duration(m.skew.Load())) }

func (m *machine) at(port int) string { return net.JoinHostPort(m.address, fmt.Sprint(port)) }

// first is a machine that makes a cluster, and leads it.
func (w *world) first(name string) *machine {
	w.t.Helper()
	m := w.machine(name)
	m.start()
	m.until(name+" leads", func(*state.View) bool { _, ok := m.cfg.Store.Leading(); return ok })
	return m
}

func (m *machine) self() state.Node {
	return state.Node{
		Name: m.name, Platform: "linux/amd64", CPU: 4e9, Memory: 8 << 30, DataRoot: filepath.Join(m.dir, "data"), Version: "1.0.0", Format: cmp.Or(m.format, state.Format), SealKey: m.key.Public(),
		Role: state.RoleServer, Addr: m.address, Port: m.at(m.port), Gossip: m.at(m.port + 1), Boot: "boot",
	}
}

const overlayOfTests = "vxlan on port 4789"

// word has a cluster make a token.
func (m *machine) word(role state.Role) trust.Token {
	m.w.t.Helper()
	res, err := m.Operate(m.w.t.Context(), api.Operation{Kind: api.OpTokenCreate, ID: api.NewRequestID(), Role: role, Pool: true, Actor: "ann"})
	if err != nil {
		m.w.t.Fatal(err)
	}
	token, err := trust.ParseToken(string(res.Secret))
	if err != nil {
		m.w.t.Fatal(err)
	}
	return token
}

// present shows a token to another machine, once.
func (m *machine) present(to *machine, token trust.Token, change func(*membership.Facts)) (*trust.Identity, error) {
	facts := membership.Facts{Node: m.self(), Overlay: overlayOfTests}
	if change != nil {
		change(&facts)
	}
	b, err := json.Marshal(facts)
	if err != nil {
		return nil, err
	}
	id, _, err := trust.Join(m.w.t.Context(), trust.Joining{
		Address: to.at(to.port), Token: token, Key: m.joinKey, Name: facts.Node.Name, Version: "1.0.0", Facts: b, Now: m.w.wall, Dial: m.dial,
	})
	return id, err
}

// join is a machine that joins by another one, and has the log when it is returned.
func (m *machine) join(name string, role state.Role) *machine {
	m.w.t.Helper()
	return m.joinWith(name, m.word(role))
}

func (m *machine) joinRestricted(name string) *machine {
	m.w.t.Helper()
	token, err := trust.ParseToken(string(m.do(api.Operation{Kind: api.OpTokenCreate, Restricted: true, Pool: true}).Secret))
	if err != nil {
		m.w.t.Fatal(err)
	}
	return m.joinWith(name, token)
}

// put commits changes directly.
func (m *machine) put(changes ...state.Change) {
	m.w.t.Helper()
	if _, err := m.propose(m.w.t.Context(), state.Command{Items: []state.Item{changes}}); err != nil {
		m.w.t.Fatal(err)
	}
}

func (m *machine) joinWith(name string, token trust.Token) *machine {
	m.w.t.Helper()
	j := m.w.machine(name)
	var err error
	if j.held, err = j.present(m, token, nil); err != nil {
		m.w.t.Fatal(err)
	}
	j.start()
	j.until(name+" has the log and has told of itself", func(v *state.View) bool {
		e, ok := v.Nodes.Get(j.id())
		return ok && e.Value.Incarnation == j.starts && e.Value.Certificate != nil
	})
	return j
}

func (m *machine) id() string { return m.cfg.ID }

// transport is the port of the gossip; nil on the real network, where the agent opens it.
func (m *machine) transport() gossip.Transport {
	if m.w.net == nil {
		return nil
	}
	s, err := m.w.net.Host(m.address).Socket(m.at(m.port + 1))
	if err != nil {
		m.w.t.Fatal(err)
	}
	return s
}

// start runs the agent, as cmd/gitopsd does.
func (m *machine) start() {
	t := m.w.t
	t.Helper()
	m.starts++
	id := "n-" + m.name
	record := m.self()
	cl := state.Cluster{ID: "c-test", Pool: []string{"10.128.0.0/9"}, Overlay: overlayOfTests}
	if m.held != nil {
		p := m.held.Peer()
		id, record.Role, cl.ID = p.Node, state.Role(p.Role), p.Cluster
	} else {
		record.Block = "10.128.0.0/20"
	}
	link := membership.NewLink(m.at(m.port))
	st, err := store.Open(store.Options{Dir: filepath.Join(m.dir, "log"), ID: id, Address: m.at(m.port), Network: link, Join: m.held != nil, Logger: m.w.log})
	if err != nil {
		t.Fatal(err)
	}
	if e, ok := st.View().Nodes.Get(id); ok {
		record.Block, record.Role = e.Value.Block, e.Value.Role
	}
	blobs, err := blob.Open(blob.Options{Dir: filepath.Join(m.dir, "blobs")})
	if err != nil {
		t.Fatal(err)
	}
	transport := m.transport()
	cfg := Config{
		ID: id, Record: record, Cluster: cl, Version: "1.0.0", Store: st, Sources: m.w.hub, Blobs: blobs, Key: m.key, Policy: m.w.engine, Images: m.images, Now: m.clock, Logger: m.w.log,
		Controllers: m.w.controllers, Leases: m.w.leases,
		Member: &membership.Member{
			Identity: m.held, IdentityFile: filepath.Join(m.dir, "identity.pem"), Incarnation: m.starts, Bind: m.at(m.port), GossipBind: m.at(m.port + 1), Link: link, Server: m.server,
			Listen: m.listen, Dial: m.dial, Transport: transport,
			PickBlock:     func(pool, taken []netip.Prefix) (netip.Prefix, error) { return network.PickBlock(pool, taken, 20) },
			NewOverlayKey: func(context.Context) (string, error) { return fmt.Sprint(rand.Uint64()), m.noKey },
		},
	}
	m.Node = New(cfg, worker.Config{
		Node: id, Cluster: cl.ID, Runtime: idle{}, Inspector: noStats{}, Images: m.images, Network: unwired{blocked: m.w.noWorkers}, Logger: m.w.log,
		DataRoot: record.DataRoot, RunDir: m.run, LogDir: filepath.Join(m.dir, "logs"), CgroupParent: "/test", Domain: "test",
	})
	served := m.API()
	if m.w.routes != nil {
		served.Routes = append(served.Routes, m.w.routes(m)...)
	}
	server := api.NewServer(served)
	m.ServeBy(server.Serve)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- m.Run(ctx) }()
	m.stop = sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("the agent of %s ended with: %v", m.name, err)
		}
		if err := blobs.Close(); err != nil {
			t.Error(err)
		}
		if transport != nil {
			_ = transport.Close() // an agent that never gossiped left it open
		}
		if id, err := trust.LoadIdentity(filepath.Join(m.dir, "identity.pem")); err == nil {
			m.held = id
		}
	})
	t.Cleanup(m.stop)
}

// soon bounds every wait. It is far more than any of them takes.
const soon = 60 * time.Second

// until waits for a condition of the machine's view.
func (m *machine) until(what string, ok func(v *state.View) bool) {
	m.w.t.Helper()
	wait.Until(m.w.t, soon, what+", on "+m.name, func() bool { return ok(m.View()) })
}

// barrier waits until every machine has applied the highest log index that any of them had applied when it was called.
func barrier(all ...*machine) {
	all[0].w.t.Helper()
	var highest uint64
	for _, m := range all {
		highest = max(highest, m.View().Index)
	}
	for _, m := range all {
		m.until(fmt.Sprint("applied index ", highest), func(v *state.View) bool { return v.Index >= highest })
	}
}

// hears waits until the gossip of the machine says of another one that it is in a state.
func (m *machine) hears(id string, want gossip.State) {
	m.w.t.Helper()
	m.until(fmt.Sprintf("the gossip says of %s: %v", id, want), func(*state.View) bool {
		g := m.member.Gossip()
		if g == nil {
			return false
		}
		for _, other := range g.Members() {
			if other.ID == id {
				return other.State == want
			}
		}
		return false
	})
}

// hearEachOther waits until the gossip of each machine hears all others.
func hearEachOther(all ...*machine) {
	all[0].w.t.Helper()
	for _, m := range all {
		for _, other := range all {
			if m != other {
				m.hears(other.id(), gossip.Here)
			}
		}
	}
}

// do is one write of a person, by the machine.
func (m *machine) do(op api.Operation) api.Result {
	m.w.t.Helper()
	if op.ID == "" {
		op.ID = api.NewRequestID()
	}
	ctx, cancel := context.WithTimeout(m.w.t.Context(), soon)
	defer cancel()
	res, err := m.Operate(ctx, op)
	if err != nil {
		m.w.t.Fatalf("%s by %s: %v", op.Kind, m.name, err)
	}
	return res
}

// idle is a runtime without containers.
type idle struct{ runtime.Runtime }

func (idle) List(context.Context) ([]runtime.Container, error) { return nil, nil }

func (idle) Watch(ctx context.Context, changed func(runtime.Event)) error {
	changed(runtime.Event{})
	<-ctx.Done()
	return ctx.Err()
}

// unwired is a network without links, but for one that somebody else made.
type unwired struct {
	worker.Network
	blocked bool
}

func (u unwired) Prepare(ctx context.Context) (network.Neighbours, error) {
	if u.blocked {
		<-ctx.Done()
	}
	return network.Neighbours{}, ctx.Err()
}

func (unwired) List(context.Context) (network.State, error) {
	return network.State{Strangers: []network.Stranger{{Network: "shop_default", Link: "veth7"}}}, nil
}
func (unwired) Watch(ctx context.Context, _ func()) error                       { <-ctx.Done(); return nil }
func (unwired) SetPeers(context.Context, []network.Peer) error                  { return nil }
func (unwired) SetPublished(context.Context, []network.Service) error           { return nil }
func (unwired) SetNames(context.Context, network.Names) error                   { return nil }
func (unwired) EnsureNetwork(context.Context, network.Network) error            { return nil }
func (unwired) Established(context.Context, netip.Addr, ...uint16) (int, error) { return 0, nil }
func (unwired) Requests(context.Context, string) (network.Requests, error) {
	return network.Requests{}, nil
}

// end stops machines at the same time.
func end(all ...*machine) {
	var g sync.WaitGroup
	for _, m := range all {
		g.Go(m.stop)
	}
	g.Wait()
}

type noStats struct{ runtime.Inspector }

func (noStats) Stats(context.Context, string) (runtime.Stats, error) {
	return runtime.Stats{}, runtime.ErrNotFound
}
