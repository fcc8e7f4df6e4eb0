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
)

// Config says how a node gossips. ID, Incarnation, Cluster, Keys, Meta.Role and Bind or Transport must be given.
type Config struct {
	ID          string // of this node: for ever. 1 to 64 letters, digits, dots, dashes and underscores
	Incarnation uint64 // of this run of the process, above those of all runs before; at least 1
	Cluster     string // the cluster's id: a node of another one is refused

	Bind      string    // IP address and port for UDP and TCP; port 0 = one that is free
	Transport Transport // used instead of Bind, and closed at the end of Run
	Advertise string    // IP address and port at which others reach this node; empty = Bind. Needed where Bind is 0.0.0.0 or [::]

	Keys  [][]byte // of 32 bytes each. The first encrypts, all decrypt
	Seeds []string // host:port of nodes of the cluster; that of this node itself does no harm
	Meta  Meta

	Timing  Timing       // zero = LAN
	Standby Standby      // nil = an agent crash counts as a machine failure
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
	if err := (card{c.Cluster, c.Incarnation, c.Meta}).check(); err != nil {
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
	Incarnation uint64 // a higher one than before: its process was started again
	Address     string // IP address and port of its gossip
	Meta        Meta
	State       State
	Since       time.Time // since when it is in State, or in this incarnation, on this node's clock
	Heard       bool      // in this incarnation, since this node's own start, by it or by others; always of this node
}

// Gossip is one node's part in the gossip. Its methods may be called from any goroutine, before, during and after Run.
type Gossip struct {
	conf Config
	ring *memberlist.Keyring
	keys sync.Mutex // one change of the ring at a time
	log  *slog.Logger
	ml   atomic.Pointer[memberlist.Memberlist] // nil until Run
	wake chan struct{}                         // has one when connect has something new to do

	// Below is guarded by mu. memberlist calls in while it holds its own lock: so it is never called while mu is held.
	mu        sync.Mutex
	ran       bool
	start     time.Time
	address   netip.AddrPort // that others are told; none until Run
	meta      Meta
	metaNew   bool // meta is not told to the others yet
	seeds     []string
	conflict  bool                 // others have this node at another address still
	turn      int                  // which of the lost members is looked for next
	strangers map[string]time.Time // addresses of those who speak and are not known, and when each was noted
	unmet     []string             // those of them to meet
	detector  *detector
	entries   map[string]*entry // of all other members
	forgotten map[string]bool   // ids of nodes that were removed
	told      map[string]time.Time
	changed   chan struct{}
}

// entry is what memberlist knows of another member.
type entry struct {
	address     string
	incarnation uint64
	meta        Meta
	dead        bool          // memberlist holds it for dead, or for left
	expected    time.Duration // when it was named by Expect
	said        string        // what the log heard last of it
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
		meta: conf.Meta, seeds: conf.Seeds,
		detector: newDetector(conf.ID, conf.Incarnation, conf.Timing, conf.Meta.Role == Server),
		entries:  map[string]*entry{}, forgotten: map[string]bool{}, told: map[string]time.Time{},
		strangers: map[string]time.Time{}, changed: make(chan struct{}),
	}, nil
}

const (
	// leaveRounds of goodbyes are sent, each a leavePause after the last.
	leaveRounds = 3
	leavePause  = 100 * time.Millisecond
	// streamTimeout bounds the opening of a stream, and each read and write on one.
	streamTimeout = 3 * time.Second
	// retryFirst and retryMost pace the tries to join, and to find lost members again.
	retryFirst = time.Second
	retryMost  = 10 * time.Second
	// settleRounds is how often a node that has joined asks its seed again who is there, each settlePause until so often nobody was new: where 100 nodes start
	// at once, memberlist takes a quarter of a minute to pass on a hundred names in packets. It asks sooner, and the others themselves, when it knows from elsewhere whom
	// it misses, and for a settleQuiet nobody new was named.
	settleRounds = 3
	settlePause  = time.Second
	settleQuiet  = 100 * time.Millisecond
	// spread is how long a node that is expected may take to be heard of before it is looked for: where 100 join at once, each would look for each.
	spread = 3 * time.Second
	// maxMembers bounds what who has the key can make this node remember.
	maxMembers = 4096
	// maxStrangers bounds who is remembered of those who speak and are not known.
	maxStrangers = 64
)

// Run gossips until ctx ends, says goodbye, and returns when all that it started has ended: where there are other members, some 1.5 s after ctx. An error
// means that the port could not be opened or closed. It may be called once.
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
	carrier := carry(voucherFilter{transport, g}, advertise, g.ring, g.log)
	m, err := memberlist.Create(g.memberlistConfig(carrier))
	if err != nil {
		return errors.Join(err, carrier.Shutdown())
	}
	g.ml.Store(m)
	var work sync.WaitGroup
	work.Go(func() { g.beat(ctx) })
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

// listenAgain is the pause before a port that another program has is tried again. What runs on the node does not end for that.
const listenAgain = 5 * time.Second

// listen opens the port, however long another program has it; nil without an error = ctx has ended.
func (g *Gossip) listen(ctx context.Context) (Transport, error) {
	for {
		t, err := listen(g.conf.Bind)
		if !errors.Is(err, syscall.EADDRINUSE) {
			return t, err
		}
		g.log.Error("the gossip port is in use; free it or change --bind", "err", err)
		select {
		case <-ctx.Done():
			return nil, nil
		case <-time.After(listenAgain):
		}
	}
}

const (
	probeInterval = time.Second
	// syncInterval is how often a node compares all it knows with another, so how long one worker may miss that another is new. memberlist's 30 s is
	// for clusters of thousands; with more than 32 nodes it waits longer by itself.
	syncInterval = 10 * time.Second
)

func (g *Gossip) memberlistConfig(c *carrier) *memberlist.Config {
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
	// A node keeps its id when its address changes: a dead one's is taken over at once.
	conf.DeadNodeReclaimTime = time.Millisecond
	d := &delegate{g}
	conf.Delegate, conf.Events, conf.Alive, conf.Merge, conf.Conflict = d, d, d, d, d
	conf.Logger = newMemberlistLogger(g.log)
	return conf
}

// advertise is the address that others are told.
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

// beat performs the detector.
func (g *Gossip) beat(ctx context.Context) {
	ticker := time.NewTicker(g.conf.Timing.Beat)
	defer ticker.Stop()
	var standby armed
	for {
		g.mu.Lock()
		out := g.detector.tick(g.now())
		g.publish(false)
		g.mu.Unlock()
		g.send(out)
		g.armStandby(&standby)
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// send sends each message in a packet of its own. A packet that is lost is what the detector expects, so errors are not looked at.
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

// leave says goodbye. The packets tell the others that this end is meant; memberlist's own word only ends their probes.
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
			_ = m.Leave(leavePause) // an error means that it was not spread yet: the goodbyes were
			continue
		}
		<-time.After(leavePause)
	}
}

// publish wakes those who wait for Changed where something did change. The log hears of a node that came, went or was started again; suspicions come and
// go. mu is held.
func (g *Gossip) publish(changed bool) {
	for _, c := range g.detector.drain() {
		changed = true
		e, is := g.entries[c.id], fmt.Sprint(c.state, c.incarnation)
		if c.state == Suspected || e == nil || e.said == is {
			continue
		}
		e.said = is
		g.log.Info("node state changed", "state", c.state.String(), "node", c.id, "incarnation", c.incarnation)
	}
	if changed {
		close(g.changed)
		g.changed = make(chan struct{})
	}
}

// tell warns of the same thing once a minute. mu is held.
func (g *Gossip) tell(node, problem string) {
	const most, pause = 1000, time.Minute
	key := node + " " + problem
	if at, ok := g.told[key]; ok && time.Since(at) < pause {
		return
	}
	if len(g.told) >= most {
		clear(g.told)
	}
	g.told[key] = time.Now()
	g.log.Warn("rejected a node", "node", clip(node), "error", problem)
}

// Members lists all members with this node among them, by id. One that is gone or has left stays in the list until it is back or [Gossip.Forget].
func (g *Gossip) Members() []Member {
	g.mu.Lock()
	defer g.mu.Unlock()
	self := Member{ID: g.conf.ID, Incarnation: g.conf.Incarnation, Meta: g.meta, Since: g.start, Heard: true}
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

// Changed returns a channel that is closed when Members has something new to tell. Take it before Members, then nothing is missed; several changes may close
// it once.
func (g *Gossip) Changed() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.changed
}

// SetMeta changes what this node says of itself, all but its role. The others know within a second or two.
//
// Deprecated: The metadata does not change while an agent runs. Set Config.Meta instead.
func (g *Gossip) SetMeta(meta Meta) error {
	if err := meta.check(); err != nil {
		return fmt.Errorf("update node metadata: %w", err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if meta.Role != g.meta.Role {
		return fmt.Errorf("update node metadata: the role is %s and cannot change", g.meta.Role)
	}
	if meta != g.meta {
		g.meta, g.metaNew = meta, true
		g.publish(true)
		g.poke()
	}
	return nil
}

// Join adds seeds. They are tried in the background until one has answered, and again whenever this node has lost all others.
func (g *Gossip) Join(seeds ...string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, s := range seeds {
		if !slices.Contains(g.seeds, s) {
			g.seeds = append(g.seeds, s)
		}
	}
	g.poke()
}

// Expect names a node that should be a member, with what is known of it from elsewhere: its last incarnation, the address of its gossip and its role. One that
// is a member already, in that incarnation or a later one, is left as it is; another is suspected until it is heard, on a server gone if it is not, and looked for at its
// address. So a node that starts knows whom it misses, and needs no seed that answers. It may be called before Run.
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
	g.poke()
	return nil
}

// Forget drops a node that was removed from the cluster, also one that nobody heard of yet. It does not come back, whatever others say of it, before [Gossip.Expect] names it.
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

// AddKey makes this node read what is encrypted with key, of 32 bytes. To rotate: AddKey on all nodes, then UseKey on all, then RemoveKey of the old one.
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

// UseKey encrypts with key from now on. It must have been added, here and on all other nodes: those without it hear nothing of this node.
func (g *Gossip) UseKey(key []byte) error {
	g.keys.Lock()
	defer g.keys.Unlock()
	if err := g.ring.UseKey(key); err != nil {
		return fmt.Errorf("use a gossip key: %w: add it first", err)
	}
	return nil
}

// RemoveKey makes this node no longer read what is encrypted with key. The key in use can't be removed; one that is unknown is no error.
func (g *Gossip) RemoveKey(key []byte) error {
	g.keys.Lock()
	defer g.keys.Unlock()
	// memberlist closes the gap in the slice that its readers hold. So what stands behind the key is taken off the end and put back.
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
