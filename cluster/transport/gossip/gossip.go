package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// Config configures gossip. ID, Incarnation, Cluster, Keys, Meta.Role and either Bind or Transport are required.
type Config struct {
	ID          string // this node's permanent ID: 1 to 64 letters, digits, dots, dashes and underscores
	Incarnation uint64 // of this run of the process, above those of all runs before; at least 1
	Cluster     string // the cluster's id: a node of another one is refused

	Bind      string    // IP address and port for UDP and TCP; port 0 = one that is free
	Transport Transport // used instead of Bind, and closed at the end of Run
	Advertise string    // IP address and port at which others reach this node; empty = Bind. Needed where Bind is 0.0.0.0 or [::]

	Keys  [][]byte // of 32 bytes each. The first encrypts, all decrypt
	Seeds []string // host:port of nodes of the cluster; that of this node itself does no harm
	Meta  Meta

	Timing  Timing       // zero = LAN
	Standby Standby      // the crash helper; nil = an agent crash counts as a machine failure
	Logger  *slog.Logger // nil = none
}

const keySize = 32

func (c Config) withDefaults() (Config, error) {
	if c.Timing == (Timing{}) {
		c.Timing = LAN
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	c.Logger = c.Logger.With("component", "gossip")
	c.Seeds = slices.Clone(c.Seeds)
	if err := checkID(c.ID); err != nil {
		return c, fmt.Errorf("node ID: %w", err)
	}
	if err := (nodeMeta{c.Cluster, c.Incarnation, c.Meta}).check(); err != nil {
		return c, err
	}
	if c.Bind == "" && c.Transport == nil {
		return c, errors.New("a bind address or a transport is required")
	}
	if t := c.Timing; t.Beat <= 0 || t.Suspect < 2*t.Beat || t.Gone < t.Suspect+4*t.Beat {
		return c, fmt.Errorf("invalid timing (beat %s, suspect %s, gone %s): suspect must be at least 2 beats, "+
			"and gone 4 beats more", t.Beat, t.Suspect, t.Gone)
	}
	if len(c.Keys) == 0 {
		return c, errors.New("a gossip key is required")
	}
	for _, k := range c.Keys {
		if err := checkKey(k); err != nil {
			return c, err
		}
	}
	return c, nil
}

func checkKey(k []byte) error {
	if len(k) != keySize {
		return fmt.Errorf("a gossip key has %d bytes, not %d", keySize, len(k))
	}
	return nil
}

// Member is a node as this one sees it.
type Member struct {
	ID          string
	Incarnation uint64 // increases when the node's process restarts
	Address     string // IP address and port of its gossip
	Meta        Meta
	State       State
	Since       time.Time // when it entered State or this incarnation, on the local clock
	Heard       bool      // this incarnation was received, directly or relayed, since the local start; true for this node
}

// Gossip is one node's part in the gossip. Its methods may be called from any goroutine, before, during and after Run.
type Gossip struct {
	conf Config
	ring *memberlist.Keyring
	keys sync.Mutex // serializes changes of the keyring
	log  *slog.Logger
	ml   atomic.Pointer[memberlist.Memberlist] // nil until Run
	wake chan struct{}                         // signals new work for connect

	// mu guards the fields below. memberlist calls the delegate with its own lock held, so never call memberlist while
	// holding mu.
	mu             sync.Mutex
	ran            bool
	start          time.Time
	address        netip.AddrPort       // the advertised address; zero until Run
	conflict       bool                 // peers still list this node at another address
	turn           int                  // selects the next lost member to contact
	unknownSenders map[string]time.Time // addresses of unknown senders, and when each was recorded
	toContact      []string             // those that connect has yet to contact
	detector       *detector
	entries        map[string]*entry // of all other members
	forgotten      map[string]bool   // ids of nodes that were removed
	warned         map[string]time.Time
	changed        chan struct{}
}

// entry is what memberlist knows of another member.
type entry struct {
	address     string
	incarnation uint64
	meta        Meta
	dead        bool          // memberlist has declared it dead or left
	expected    time.Duration // when Expect added it
	logged      string        // the state and incarnation that were logged last
}

// Open checks the configuration. It opens and starts nothing.
func Open(conf Config) (*Gossip, error) {
	conf, err := conf.withDefaults()
	if err != nil {
		return nil, fmt.Errorf("configure gossip: %w", err)
	}
	ring, err := memberlist.NewKeyring(conf.Keys, conf.Keys[0])
	if err != nil {
		return nil, fmt.Errorf("configure gossip: %w", err)
	}
	return &Gossip{
		conf: conf, ring: ring, log: conf.Logger, wake: make(chan struct{}, 1),
		detector: newDetector(conf.ID, conf.Incarnation, conf.Timing, conf.Meta.Role == Server),
		entries:  map[string]*entry{}, forgotten: map[string]bool{}, warned: map[string]time.Time{},
		unknownSenders: map[string]time.Time{}, changed: make(chan struct{}),
	}, nil
}

const (
	// leaveRounds is how many times the leave message is sent, leavePause apart.
	leaveRounds = 3
	leavePause  = 100 * time.Millisecond
	// streamTimeout bounds the opening of a stream, and each read and write on one.
	streamTimeout = 3 * time.Second
	// retryMin and retryMax bound the backoff for joining and for reconnecting to lost members.
	retryMin = time.Second
	retryMax = 10 * time.Second
	// After a join, a node syncs with its seed every settlePause until settleRounds rounds bring no new member. When
	// 100 nodes start at once, memberlist needs about 15 s to gossip them all in packets. The node syncs sooner, and
	// with the missing nodes themselves, if Expect has named them and has added none for settleQuiet.
	settleRounds = 3
	settlePause  = time.Second
	settleQuiet  = 100 * time.Millisecond
	// announceGrace is how long a node waits for gossip to announce an expected node before it contacts that node.
	// Otherwise 100 nodes that join at once would all contact each other.
	announceGrace = 3 * time.Second
	// maxMembers bounds the members that a holder of the gossip key can make this node store.
	maxMembers = 4096
	// maxUnknownSenders bounds the recorded senders that are not known members.
	maxUnknownSenders = 64
)

// Run gossips until ctx ends, announces the leave, and returns after its goroutines have exited. With other members,
// that takes about 1.5 s. An error means that the port could not be opened or closed. Run may be called once.
func (g *Gossip) Run(ctx context.Context) error {
	g.mu.Lock()
	again := g.ran
	if !again {
		g.ran, g.start = true, time.Now()
	}
	g.mu.Unlock()
	if again {
		return errors.New("run gossip: already started")
	}
	if err := g.run(ctx); err != nil {
		return fmt.Errorf("run gossip: %w", err)
	}
	return nil
}

func (g *Gossip) run(ctx context.Context) error {
	transport := g.conf.Transport
	if transport == nil {
		var err error
		if transport, err = g.listen(ctx); err != nil || transport == nil {
			return err
		}
	}
	advertise, err := g.advertise(transport)
	if err != nil {
		return errors.Join(err, transport.Close())
	}
	g.mu.Lock()
	g.address = advertise
	g.mu.Unlock()
	transportAdapter := newTransportAdapter(voucherFilter{transport, g}, advertise, g.ring, g.log)
	m, err := memberlist.Create(g.memberlistConfig(transportAdapter))
	if err != nil {
		return errors.Join(err, transportAdapter.Shutdown())
	}
	g.ml.Store(m)
	var work sync.WaitGroup
	work.Go(func() { g.runDetectorLoop(ctx) })
	work.Go(func() { g.connect(ctx, m) })
	<-ctx.Done()
	g.leave(m)
	err = m.Shutdown()
	work.Wait()
	if g.count() > 0 {
		// memberlist's Shutdown does not wait for the probe that may be under way. It ends within this time; its streams are closed.
		<-time.After(probeInterval * time.Duration(1+m.GetHealthScore()))
	}
	return err
}

// listenRetryDelay is the pause before retrying a port that is in use. The node's tasks keep running meanwhile.
const listenRetryDelay = 5 * time.Second

// listen opens the port, retrying while it is in use or its address is absent. It returns nil, nil if ctx ends first.
func (g *Gossip) listen(ctx context.Context) (Transport, error) {
	for {
		t, err := listen(g.conf.Bind)
		if !errors.Is(err, syscall.EADDRINUSE) && !errors.Is(err, syscall.EADDRNOTAVAIL) {
			return t, err
		}
		g.log.Error("the gossip port is in use, or its address is absent; free it or change --bind", "err", err)
		if !ctxtime.Sleep(ctx, listenRetryDelay) {
			return nil, nil
		}
	}
}

const (
	probeInterval = time.Second
	// syncInterval is the push/pull interval, which bounds how long a worker can miss a new node. memberlist's default
	// of 30 s suits thousands of nodes, and it scales the interval itself above 32 nodes.
	syncInterval = 10 * time.Second
)

func (g *Gossip) memberlistConfig(c *transportAdapter) *memberlist.Config {
	conf := memberlist.DefaultLANConfig()
	conf.Name = g.conf.ID
	conf.Transport = c
	conf.BindPort = int(c.advertise.Port())
	conf.Keyring = g.ring
	conf.TCPTimeout = streamTimeout
	conf.ProbeInterval = probeInterval
	conf.PushPullInterval = syncInterval
	// Small packets gain nothing and each would cost an LZW table.
	conf.EnableCompression = false
	// A node keeps its ID when its address changes, so a dead node's name can be reclaimed at once.
	conf.DeadNodeReclaimTime = time.Millisecond
	d := &delegate{g}
	conf.Delegate, conf.Events, conf.Alive, conf.Merge, conf.Conflict = d, d, d, d, d
	conf.Logger = newMemberlistLogger(g.log)
	return conf
}

// advertise returns the address to advertise to other nodes.
func (g *Gossip) advertise(t Transport) (netip.AddrPort, error) {
	at := t.Addr()
	if g.conf.Advertise != "" {
		given, err := netip.ParseAddrPort(g.conf.Advertise)
		if err != nil {
			return at, fmt.Errorf("advertise %s: it must be an IP address and a port", clip(g.conf.Advertise))
		}
		at = given
	}
	if !reachable(at) {
		return at, fmt.Errorf("advertise %s: not a reachable address; set --advertise to an address of this machine", at)
	}
	return netip.AddrPortFrom(at.Addr().Unmap(), at.Port()), nil
}

// now is the time since Run began. mu is held.
func (g *Gossip) now() time.Duration {
	if !g.ran {
		return 0
	}
	return time.Since(g.start)
}

// runDetectorLoop ticks the detector once per beat and sends its messages.
func (g *Gossip) runDetectorLoop(ctx context.Context) {
	ticker := time.NewTicker(g.conf.Timing.Beat)
	defer ticker.Stop()
	var vouchers voucherInputs
	for {
		g.mu.Lock()
		out := g.detector.tick(g.now())
		g.publish(false)
		g.mu.Unlock()
		g.send(out)
		g.armVouchers(&vouchers)
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// send sends each message in its own packet. It ignores errors, because the detector tolerates packet loss.
func (g *Gossip) send(messages []message) {
	m := g.ml.Load()
	if m == nil || len(messages) == 0 {
		return
	}
	addresses := make([]string, len(messages))
	g.mu.Lock()
	own := g.address
	for i, msg := range messages {
		if e := g.entries[msg.to]; e != nil {
			addresses[i] = e.address
		}
	}
	g.mu.Unlock()
	for i, msg := range messages {
		if addresses[i] != "" {
			msg.address = own
			_ = m.SendToAddress(memberlist.Address{Addr: addresses[i], Name: msg.to}, msg.encode())
		}
	}
}

// leave announces a graceful shutdown. The bye messages mark this node as left; memberlist's own leave only stops the
// probes.
func (g *Gossip) leave(m *memberlist.Memberlist) {
	for round := range leaveRounds {
		g.mu.Lock()
		out := g.detector.goodbye()
		g.mu.Unlock()
		if len(out) == 0 {
			return
		}
		g.send(out)
		if round == leaveRounds-1 {
			return
		}
		if round > 0 {
			_ = m.Leave(leavePause) // an error means that the broadcast is incomplete; the bye messages suffice
			continue
		}
		<-time.After(leavePause)
	}
}

// publish wakes the waiters of Changed if anything changed. It logs nodes that join, go or restart, but not suspicions,
// which are transient. mu must be held.
func (g *Gossip) publish(changed bool) {
	for _, c := range g.detector.drain() {
		changed = true
		e, is := g.entries[c.id], fmt.Sprint(c.state, c.incarnation)
		if c.state == Suspected || e == nil || e.logged == is {
			continue
		}
		e.logged = is
		g.log.Info("node state changed", "state", c.state.String(), "node", c.id, "incarnation", c.incarnation)
	}
	if changed {
		close(g.changed)
		g.changed = make(chan struct{})
	}
}

// warnRejected logs a rejected node, at most once a minute per node and problem. mu must be held.
func (g *Gossip) warnRejected(node, problem string) {
	const most, pause = 1000, time.Minute
	key := node + " " + problem
	if at, ok := g.warned[key]; ok && time.Since(at) < pause {
		return
	}
	if len(g.warned) >= most {
		clear(g.warned)
	}
	g.warned[key] = time.Now()
	g.log.Warn("rejected a node", "node", clip(node), "error", problem)
}

// Members lists all members with this node among them, by id. One that is gone or has left stays in the list until it is back or [Gossip.Forget].
func (g *Gossip) Members() []Member {
	g.mu.Lock()
	defer g.mu.Unlock()
	self := Member{ID: g.conf.ID, Incarnation: g.conf.Incarnation, Meta: g.conf.Meta, Since: g.start, Heard: true}
	if g.address.IsValid() {
		self.Address = g.address.String()
	}
	list := []Member{self}
	for id, e := range g.entries {
		p := g.detector.peers[id]
		list = append(list, Member{
			ID: id, Incarnation: p.incarnation, Address: e.address, Meta: e.meta, State: p.state, Since: g.start.Add(p.since), Heard: p.direct > 0 || p.relayed > 0,
		})
	}
	slices.SortFunc(list, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	return list
}

// Changed returns a channel that is closed when the result of Members changes. Call it before Members to miss no
// change. Several changes may close it once.
func (g *Gossip) Changed() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.changed
}

// Expect adds a node that should be a member, with its last known incarnation, gossip address and role. A member with
// that incarnation or a later one is unchanged. Any other node is contacted at its address and is suspected until it
// responds; a server marks it gone if it does not. A starting node therefore knows which members are missing, and needs
// no live seed. Expect may be called before Run.
func (g *Gossip) Expect(id string, incarnation uint64, address netip.AddrPort, role Role) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	err := errors.Join(checkID(id), Meta{Role: role}.check())
	switch {
	case err == nil && !reachable(address):
		err = fmt.Errorf("%s is not a reachable address", address)
	case err == nil && len(g.entries) >= maxMembers && g.entries[id] == nil:
		err = errFull
	}
	if err != nil {
		return fmt.Errorf("add expected node %s: %w", clip(id), err)
	}
	delete(g.forgotten, id)
	if id == g.conf.ID {
		return nil
	}
	if e := g.entries[id]; e != nil {
		if incarnation > g.detector.peers[id].incarnation {
			e.address, e.incarnation = address.String(), incarnation
			g.detector.expected(g.now(), id, incarnation, role == Server)
			g.publish(true)
		}
		return nil
	}
	g.entries[id] = &entry{address: address.String(), incarnation: incarnation, meta: Meta{Role: role}, dead: true, expected: g.now()}
	g.detector.expected(g.now(), id, incarnation, role == Server)
	g.publish(true)
	g.wakeConnect()
	return nil
}

// Forget drops a node that was removed from the cluster, even one that is not known yet. Gossip about it is ignored
// until [Gossip.Expect] adds it again.
func (g *Gossip) Forget(id string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.forgotten[id] = true
	if g.entries[id] == nil {
		return
	}
	g.detector.forget(id)
	delete(g.entries, id)
	g.publish(true)
}

// AddKey adds a 32-byte key for decryption. To rotate keys, call AddKey on all nodes, then UseKey on all, then
// RemoveKey for the old key.
func (g *Gossip) AddKey(key []byte) error {
	if err := checkKey(key); err != nil {
		return fmt.Errorf("add a gossip key: %w", err)
	}
	g.keys.Lock()
	defer g.keys.Unlock()
	if err := g.ring.AddKey(slices.Clone(key)); err != nil {
		return fmt.Errorf("add a gossip key: %w", err)
	}
	return nil
}

// UseKey makes key the primary key, which encrypts. Add it on all nodes first: a node without it cannot decrypt this
// node's messages.
func (g *Gossip) UseKey(key []byte) error {
	g.keys.Lock()
	defer g.keys.Unlock()
	if err := g.ring.UseKey(key); err != nil {
		return fmt.Errorf("use a gossip key: %w: add it first", err)
	}
	return nil
}

// RemoveKey removes a key from the keyring. The primary key cannot be removed. An unknown key is not an error.
func (g *Gossip) RemoveKey(key []byte) error {
	g.keys.Lock()
	defer g.keys.Unlock()
	// memberlist removes a key by shifting the slice that its readers hold. To avoid that race, remove keys from the
	// end and add the later ones back.
	keys := g.ring.GetKeys()
	at := slices.IndexFunc(keys, func(k []byte) bool { return slices.Equal(k, key) })
	if at < 0 {
		return nil
	}
	if at == 0 {
		return errors.New("remove a gossip key: the key is in use; switch to another one first")
	}
	kept := slices.Clone(keys)
	for _, k := range slices.Backward(kept[at:]) {
		if err := g.ring.RemoveKey(k); err != nil {
			return fmt.Errorf("remove a gossip key: %w", err)
		}
	}
	for _, k := range kept[at+1:] {
		if err := g.ring.AddKey(k); err != nil {
			return fmt.Errorf("remove a gossip key: %w", err)
		}
	}
	return nil
}
