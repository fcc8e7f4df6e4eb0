package gossip

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

// web joins the nodes of one process. Packets take a millisecond; each may be lost; links may be cut in each direction.
type web struct {
	mu      sync.Mutex
	ends    map[string]*end
	cut     map[[2]string]bool // from, to; "" = all
	lost    float64
	random  *rand.Rand
	streams map[net.Conn][2]string
	tap     func(from, to string, packet []byte)
}

func newWeb() *web {
	return &web{ends: map[string]*end{}, cut: map[[2]string]bool{}, random: rand.New(rand.NewPCG(1, 2)), streams: map[net.Conn][2]string{}}
}

type packet struct {
	b    []byte
	from string
}

// end is one node's Transport.
type end struct {
	w       *web
	at      netip.AddrPort
	packets chan packet
	streams chan net.Conn
	closed  chan struct{}
	once    sync.Once
}

func addressOf(i int) string { return fmt.Sprintf("10.0.0.%d:7946", i) }

func (w *web) end(address string) *end {
	e := &end{w: w, at: netip.MustParseAddrPort(address), packets: make(chan packet, 1000), streams: make(chan net.Conn), closed: make(chan struct{})}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ends[address] = e
	return e
}

func (w *web) blocked(from, to string) bool {
	return w.cut[[2]string{from, to}] || w.cut[[2]string{from, ""}] || w.cut[[2]string{"", to}]
}

// setCut cuts, or mends, the way from one address to another; "" stands for all.
func (w *web) setCut(from, to string, cut bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.cut[[2]string{from, to}] = cut
	for c, ends := range w.streams {
		if w.blocked(ends[0], ends[1]) || w.blocked(ends[1], ends[0]) {
			c.Close()
			delete(w.streams, c)
		}
	}
}

func (w *web) setBoth(a, b string, cut bool) {
	w.setCut(a, b, cut)
	w.setCut(b, a, cut)
}

func (e *end) Addr() netip.AddrPort { return e.at }

func (e *end) Send(b []byte, to string) error {
	w := e.w
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.tap != nil {
		w.tap(e.at.String(), to, b)
	}
	if w.blocked(e.at.String(), to) || w.random.Float64() < w.lost {
		return nil
	}
	w.deliver(e.at.String(), to, b)
	return nil
}

// deliver brings a packet, whatever is cut.
func (w *web) deliver(from, to string, b []byte) {
	peer := w.ends[to]
	if peer == nil {
		return
	}
	p := packet{slices.Clone(b), from}
	time.AfterFunc(time.Millisecond, func() {
		select {
		case peer.packets <- p:
		default:
		}
	})
}

func (e *end) Receive() ([]byte, net.Addr, error) {
	select {
	case p := <-e.packets:
		return p.b, net.UDPAddrFromAddrPort(netip.MustParseAddrPort(p.from)), nil
	case <-e.closed:
		return nil, nil, net.ErrClosed
	}
}

func (e *end) Dial(ctx context.Context, to string) (net.Conn, error) {
	w := e.w
	w.mu.Lock()
	peer, from := w.ends[to], e.at.String()
	blocked := w.blocked(from, to) || w.blocked(to, from)
	w.mu.Unlock()
	if peer == nil || blocked {
		<-ctx.Done()
		return nil, fmt.Errorf("dial %s: %w", to, ctx.Err())
	}
	mine, theirs := net.Pipe()
	select {
	case peer.streams <- theirs:
	case <-peer.closed:
		return nil, errors.New(to + " refuses")
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.streams[mine] = [2]string{from, to}
	return mine, nil
}

func (e *end) Accept() (net.Conn, error) {
	select {
	case c := <-e.streams:
		return c, nil
	case <-e.closed:
		return nil, net.ErrClosed
	}
}

func (e *end) Close() error { e.once.Do(func() { close(e.closed) }); return nil }

// node is a Gossip that runs.
type node struct {
	*Gossip
	t      *testing.T
	cancel context.CancelFunc
	err    error
	done   chan struct{}
	log    *journal
}

// journal keeps what is logged at Info and above.
type journal struct {
	mu    sync.Mutex
	lines strings.Builder
}

func (j *journal) Write(b []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.lines.Write(b)
}

func (j *journal) has(part string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return strings.Contains(j.lines.String(), part)
}

func (j *journal) String() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.lines.String()
}

var testKey = []byte(strings.Repeat("k", keySize))

func id(i int) string { return fmt.Sprintf("n%d", i) }

// config is that of node i, which joins through node 1.
func (w *web) config(i int, role Role) Config {
	return Config{
		ID: id(i), Incarnation: 1, Cluster: "c1", Transport: w.end(addressOf(i)), Keys: [][]byte{testKey}, Seeds: []string{addressOf(1)},
		Meta: Meta{Role: role, Version: "v1", Format: 1, API: fmt.Sprintf("10.0.0.%d:7443", i)},
	}
}

func start(t *testing.T, conf Config) *node {
	t.Helper()
	j := &journal{}
	conf.Logger = slog.New(slog.NewTextHandler(j, nil))
	g, err := Open(conf)
	if err != nil {
		t.Fatal(err)
	}
	return run(t, g, j)
}

func run(t *testing.T, g *Gossip, j *journal) *node {
	ctx, cancel := context.WithCancel(context.Background())
	n := &node{Gossip: g, t: t, cancel: cancel, done: make(chan struct{}), log: j}
	go func() {
		defer close(n.done)
		n.err = g.Run(ctx)
	}()
	t.Cleanup(n.stop)
	return n
}

// stop ends the node, and waits for it.
func (n *node) stop() {
	n.t.Helper()
	n.cancel()
	<-n.done
	if n.err != nil {
		n.t.Error(n.err)
	}
}

func (n *node) member(id string) (Member, bool) {
	for _, m := range n.Members() {
		if m.ID == id {
			return m, true
		}
	}
	return Member{}, false
}

func (n *node) sees(id string, s State) bool {
	m, ok := n.member(id)
	return ok && m.State == s
}

// count says how many members are in a state.
func (n *node) count(s State) int {
	count := 0
	for _, m := range n.Members() {
		if m.State == s {
			count++
		}
	}
	return count
}

// timeUntil returns how long [wait.Until] took.
func timeUntil(t *testing.T, d time.Duration, what string, cond func() bool) time.Duration {
	t.Helper()
	begin := time.Now()
	wait.Until(t, d, what, cond)
	return time.Since(begin)
}

// cluster starts n nodes, the first servers of them with that role, and waits until all see all.
func cluster(t *testing.T, w *web, n, servers int) []*node {
	t.Helper()
	var all []*node
	for i := 1; i <= n; i++ {
		role := Worker
		if i <= servers {
			role = Server
		}
		all = append(all, start(t, w.config(i, role)))
	}
	wait.Until(t, 20*time.Second, "all are here", func() bool { return whole(all, n) })
	return all
}

func whole(all []*node, n int) bool {
	return !slices.ContainsFunc(all, func(one *node) bool { return one.count(Here) != n })
}

// watcher notes each state of each member that a node has told of.
type watcher struct {
	mu   sync.Mutex
	seen map[string]map[State]bool
	stop chan struct{}
	done sync.WaitGroup
}

func watch(all ...*node) *watcher {
	w := &watcher{seen: map[string]map[State]bool{}, stop: make(chan struct{})}
	for _, n := range all {
		w.done.Go(func() {
			for {
				changed := n.Changed()
				w.mu.Lock()
				for _, m := range n.Members() {
					if w.seen[m.ID] == nil {
						w.seen[m.ID] = map[State]bool{}
					}
					w.seen[m.ID][m.State] = true
				}
				w.mu.Unlock()
				select {
				case <-changed:
				case <-w.stop:
					return
				}
			}
		})
	}
	return w
}

// end says which members were seen in a state.
func (w *watcher) end(s State) []string {
	close(w.stop)
	w.done.Wait()
	var ids []string
	for _, id := range slices.Sorted(maps.Keys(w.seen)) {
		if w.seen[id][s] {
			ids = append(ids, id)
		}
	}
	return ids
}
