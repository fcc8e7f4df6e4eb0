package gossip

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"
)

// delegate is what memberlist calls, most of it under its own lock.
type delegate struct{ g *Gossip }

// errStale refuses without a word: after a restart the others still spread the run before for a while.
var errStale = errors.New("outdated incarnation of the node")

var errFull = fmt.Errorf("the cluster has reached the limit of %d nodes", maxMembers)

// NodeMeta is what is spread of this node.
func (d *delegate) NodeMeta(int) []byte {
	d.g.mu.Lock()
	defer d.g.mu.Unlock()
	return card{d.g.conf.Cluster, d.g.conf.Incarnation, d.g.meta}.encode()
}

// NotifyMsg takes a message of another detector.
func (d *delegate) NotifyMsg(b []byte) {
	g := d.g
	m, err := decodeMessage(b)
	if err != nil {
		g.log.Debug("rejected a gossip message", "error", err)
		return
	}
	g.mu.Lock()
	e, moved := g.entries[m.from], false
	switch {
	case e == nil:
		g.meet(m)
	case g.detector.newer(m):
		moved = e.address != m.address.String()
		e.address = m.address.String()
	}
	out := g.detector.receive(g.now(), m)
	g.publish(moved)
	g.mu.Unlock()
	g.send(out)
}

// meet has connect look who speaks: memberlist's word of a new node may miss one here or there. mu is held.
func (g *Gossip) meet(m message) {
	address := m.address.String()
	if at, ok := g.strangers[address]; ok && time.Since(at) < retryMost || m.from == g.conf.ID {
		return
	}
	if g.forgotten[m.from] {
		return
	}
	if len(g.strangers) >= maxStrangers {
		clear(g.strangers)
	}
	g.strangers[address] = time.Now()
	if len(g.unmet) < maxStrangers {
		g.unmet = append(g.unmet, address)
		g.poke()
	}
}

// GetBroadcasts, LocalState and MergeRemoteState have nothing to add to what memberlist spreads.
func (d *delegate) GetBroadcasts(int, int) [][]byte { return nil }
func (d *delegate) LocalState(bool) []byte          { return nil }
func (d *delegate) MergeRemoteState([]byte, bool)   {}

// NotifyAlive refuses who does not belong here. Otherwise memberlist goes on to judge by address and its own counter.
func (d *delegate) NotifyAlive(n *memberlist.Node) error {
	g := d.g
	g.mu.Lock()
	defer g.mu.Unlock()
	c, err := g.admit(n)
	switch {
	case errors.Is(err, errStale):
		return err
	case err != nil:
		g.tell(n.Name, err.Error())
		return err
	}
	// memberlist keeps to the old address until it holds the run before for dead. The messages go to the new one at once.
	if e := g.entries[n.Name]; e != nil && c.incarnation > e.incarnation {
		g.take(n, c)
	}
	return nil
}

// admit says whether n may be a member. mu is held.
func (g *Gossip) admit(n *memberlist.Node) (card, error) {
	if err := checkID(n.Name); err != nil {
		return card{}, err
	}
	if at, ok := netip.AddrFromSlice(n.Addr); !ok || !reachable(netip.AddrPortFrom(at, n.Port)) {
		return card{}, errors.New("the node advertises no reachable address; set --advertise on it")
	}
	c, err := decodeCard(n.Meta)
	if err != nil {
		return card{}, err
	}
	if c.cluster != g.conf.Cluster {
		return card{}, g.foreign(c)
	}
	if n.Name == g.conf.ID {
		if c.incarnation > g.conf.Incarnation {
			return card{}, g.twin(n.Address(), c)
		}
		return c, nil
	}
	if g.entries[n.Name] == nil && len(g.entries) >= maxMembers {
		return card{}, errFull
	}
	if g.forgotten[n.Name] {
		return card{}, errors.New("the node was removed from the cluster; join it again with a new token")
	}
	if p := g.detector.peers[n.Name]; p != nil && (c.incarnation < p.incarnation || c.incarnation == p.incarnation && p.state == Left) {
		return card{}, errStale
	}
	return c, nil
}

func (g *Gossip) foreign(c card) error {
	return fmt.Errorf("the node belongs to cluster %s, not %s; join it with a new token", c.cluster, g.conf.Cluster)
}

func (g *Gossip) twin(address string, c card) error {
	return fmt.Errorf("this node's ID %s was seen at %s with incarnation %d (local: %d): its data directory "+
		"was cloned or is an old copy; join as a new node", g.conf.ID, address, c.incarnation, g.conf.Incarnation)
}

// take notes what memberlist says of another member. mu is held.
func (g *Gossip) take(n *memberlist.Node, c card) {
	e := g.entries[n.Name]
	if e == nil {
		e = &entry{}
		g.entries[n.Name] = e
	}
	e.address, e.incarnation, e.meta = n.Address(), c.incarnation, c.meta
	g.detector.known(g.now(), n.Name, c.incarnation, c.meta.Role == Server)
	g.publish(true)
}

// NotifyMerge refuses a whole cluster when this node meets it: at a join, on both sides.
func (d *delegate) NotifyMerge(nodes []*memberlist.Node) error {
	for _, n := range nodes {
		c, err := decodeCard(n.Meta)
		switch {
		case err != nil: // NotifyAlive refuses this one alone
		case c.cluster != d.g.conf.Cluster:
			return fmt.Errorf("%s at %s: %w", clip(n.Name), n.Address(), d.g.foreign(c))
		case n.Name == d.g.conf.ID && c.incarnation > d.g.conf.Incarnation:
			return d.g.twin(n.Address(), c)
		}
	}
	return nil
}

// NotifyConflict hears of an id at two addresses.
func (d *delegate) NotifyConflict(existing, other *memberlist.Node) {
	g := d.g
	g.mu.Lock()
	defer g.mu.Unlock()
	if other.Name == g.conf.ID {
		g.conflict = true
		g.tell(other.Name, fmt.Sprintf("the cluster still lists this node at %s instead of %s; if no agent runs there, "+
			"this resolves within seconds", other.Address(), existing.Address()))
		return
	}
	g.tell(other.Name, fmt.Sprintf("duplicate node ID at %s and %s; join one of them as a new node",
		existing.Address(), other.Address()))
}

// NotifyJoin hears of a node that is alive and was not before.
func (d *delegate) NotifyJoin(n *memberlist.Node) { d.alive(n) }

// NotifyUpdate hears of a node's new meta.
func (d *delegate) NotifyUpdate(n *memberlist.Node) { d.alive(n) }

func (d *delegate) alive(n *memberlist.Node) {
	g := d.g
	g.mu.Lock()
	defer g.mu.Unlock()
	c, err := decodeCard(n.Meta)
	if err != nil || n.Name == g.conf.ID || g.forgotten[n.Name] {
		return // NotifyAlive has admitted it, so there is no error; it may have been removed since
	}
	g.take(n, c)
	g.entries[n.Name].dead = false
}

// NotifyLeave hears of a node that memberlist holds for dead, or for left: it does not say which.
func (d *delegate) NotifyLeave(n *memberlist.Node) {
	g := d.g
	g.mu.Lock()
	defer g.mu.Unlock()
	if e := g.entries[n.Name]; e != nil {
		e.dead = true
		g.detector.vanished(g.now(), n.Name)
		g.publish(false)
		g.poke()
	}
}

// poke makes connect look for what is to do. It never waits.
func (g *Gossip) poke() {
	select {
	case g.wake <- struct{}{}:
	default:
	}
}

// connect joins the cluster, finds lost members again after a partition, and spreads a new meta.
func (g *Gossip) connect(ctx context.Context, m *memberlist.Memberlist) {
	retry, last := retryFirst, ""
	settle, known := 0, 0
	var settled time.Time // when the seed was asked last
	for {
		do := g.todo()
		if do.meta {
			// An error says that nobody has it yet: memberlist goes on to spread it.
			_ = m.UpdateNode(time.Millisecond)
		}
		for _, address := range do.meet {
			if _, err := m.Join([]string{address}); err != nil {
				g.log.Debug("failed to contact a node", "address", address)
			}
		}
		switch {
		case do.join:
			problem := ""
			settle, settled = settleRounds, time.Now()
			if err := g.join(ctx, m, do.seeds); err != nil {
				problem, settle = err.Error(), 0
			}
			if problem != "" && problem != last && ctx.Err() == nil {
				g.log.Warn("failed to join gossip; retrying", "error", problem)
			}
			last = problem
		case settle > 0 && do.quiet > settleQuiet && time.Since(settled) > max(settleQuiet, do.quiet/2):
			settled = time.Now()
			if do.quiet > 2*settleQuiet { // the seed did not know
				do.seeds = []string{do.fresh}
			}
			_ = g.join(ctx, m, do.seeds)
		case settle > 0 && time.Since(settled) >= settlePause:
			settle--
			settled = time.Now()
			_ = g.join(ctx, m, do.seeds) // where no seed answers now, the others tell later
			if n := g.count(); n != known {
				settle, known = settleRounds, n
			}
		}
		var again <-chan time.Time
		switch {
		case settle > 0 && do.fresh != "":
			again = time.After(settleQuiet)
		case settle > 0:
			again = time.After(settlePause - time.Since(settled))
		case do.join || len(do.meet) > 0:
			again = time.After(retry)
			retry = min(2*retry, retryMost)
		case do.fresh != "":
			again = time.After(spread)
		default:
			retry = retryFirst
		}
		select {
		case <-ctx.Done():
			return
		case <-g.wake:
		case <-again:
		}
	}
}

func (g *Gossip) count() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.entries)
}

// chores are what connect has to do.
type chores struct {
	seeds []string      // all but this node's own address
	join  bool          // through the seeds: this node is alone, or not accepted
	meet  []string      // addresses of strangers, and of one lost member
	meta  bool          // it is new
	fresh string        // the address of somebody who is expected, and may be heard of without being looked for
	quiet time.Duration // since the last such one was expected
}

func (g *Gossip) todo() chores {
	g.mu.Lock()
	defer g.mu.Unlock()
	do := chores{meet: g.unmet, meta: g.metaNew}
	g.unmet, g.metaNew = nil, false
	alone := true
	var dead, fresh []string
	var last time.Duration
	for _, id := range slices.Sorted(maps.Keys(g.entries)) {
		switch e := g.entries[id]; {
		case !e.dead:
			alone = false
		case g.detector.peers[id].state == Left:
		case e.expected > 0 && g.now() < e.expected+spread:
			fresh = append(fresh, e.address)
			last = max(last, e.expected)
		default:
			dead = append(dead, e.address)
		}
	}
	if alone {
		dead, fresh = append(dead, fresh...), nil
	}
	if len(fresh) > 0 {
		g.turn++
		do.fresh, do.quiet = fresh[g.turn%len(fresh)], g.now()-last
	}
	do.seeds = slices.DeleteFunc(slices.Clone(g.seeds), func(s string) bool { return s == g.address.String() })
	do.join = len(do.seeds) > 0 && (alone || g.conflict)
	g.conflict = false
	if len(dead) > 0 {
		g.turn++
		do.meet = append(do.meet, dead[g.turn%len(dead)])
	}
	return do
}

// join tries each seed until one has answered.
func (g *Gossip) join(ctx context.Context, m *memberlist.Memberlist, seeds []string) error {
	var errs []error
	for _, seed := range seeds {
		addresses, err := resolve(ctx, seed)
		for _, a := range addresses {
			if _, err = m.Join([]string{a}); err == nil {
				return nil
			}
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("join the cluster at %s: %w", clip(seed), inWords(err)))
		}
	}
	return errors.Join(errs...)
}

func resolve(ctx context.Context, seed string) ([]string, error) {
	if at, err := netip.ParseAddrPort(seed); err == nil {
		return []string{at.String()}, nil
	}
	host, port, err := net.SplitHostPort(seed)
	if err != nil {
		return nil, err
	}
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return nil, fmt.Errorf("invalid port %q", clip(port))
	}
	found, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, err
	}
	var list []string
	for _, a := range found {
		list = append(list, netip.AddrPortFrom(a.Unmap(), uint16(n)).String())
	}
	return list, nil
}

// inWords says what memberlist's error of a join means where it is not clear from its text.
func inWords(err error) error {
	if strings.Contains(err.Error(), "could decrypt") {
		return errors.New("the gossip keys differ: this node belongs to another cluster, or missed a key rotation " +
			"and will receive the new keys through Raft")
	}
	return err
}
