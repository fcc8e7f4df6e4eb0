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

// delegate implements memberlist's callbacks. memberlist calls most of them with its own lock held.
type delegate struct{ g *Gossip }

// errStale rejects a node without logging. After a restart, peers gossip the previous incarnation for a while.
var errStale = errors.New("outdated incarnation of the node")

var errFull = fmt.Errorf("the cluster has reached the limit of %d nodes", maxMembers)

// NodeMeta returns the metadata that memberlist gossips for this node.
func (d *delegate) NodeMeta(int) []byte {
	return nodeMeta{d.g.conf.Cluster, d.g.conf.Incarnation, d.g.conf.Meta}.encode()
}

// NotifyMsg receives a message from another node's failure detector.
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
		g.queueUnknownSender(m)
	case g.detector.isNewer(m):
		moved = e.address != m.address.String()
		e.address = m.address.String()
	}
	out := g.detector.receive(g.now(), m)
	g.publish(moved)
	g.mu.Unlock()
	g.send(out)
}

// queueUnknownSender makes connect contact a sender that is not a known member, because memberlist's broadcast of a new
// node can miss some nodes. mu must be held.
func (g *Gossip) queueUnknownSender(m message) {
	address := m.address.String()
	if at, ok := g.unknownSenders[address]; ok && time.Since(at) < retryMax || m.from == g.conf.ID {
		return
	}
	if g.forgotten[m.from] {
		return
	}
	if len(g.unknownSenders) >= maxUnknownSenders {
		clear(g.unknownSenders)
	}
	g.unknownSenders[address] = time.Now()
	if len(g.toContact) < maxUnknownSenders {
		g.toContact = append(g.toContact, address)
		g.wakeConnect()
	}
}

// GetBroadcasts, LocalState and MergeRemoteState add nothing to memberlist's own state.
func (d *delegate) GetBroadcasts(int, int) [][]byte { return nil }
func (d *delegate) LocalState(bool) []byte          { return nil }
func (d *delegate) MergeRemoteState([]byte, bool)   {}

// NotifyAlive rejects nodes that do not belong to the cluster. memberlist then checks the others by address and by its
// own incarnation number.
func (d *delegate) NotifyAlive(n *memberlist.Node) error {
	g := d.g
	g.mu.Lock()
	defer g.mu.Unlock()
	c, err := g.admit(n)
	switch {
	case errors.Is(err, errStale):
		return err
	case err != nil:
		g.warnRejected(n.Name, err.Error())
		return err
	}
	// memberlist keeps the old address until it declares the previous incarnation dead. Detector messages use the new
	// address at once.
	if e := g.entries[n.Name]; e != nil && c.incarnation > e.incarnation {
		g.updateMember(n, c)
	}
	return nil
}

// admit checks that n may be a member, and returns its metadata. mu must be held.
func (g *Gossip) admit(n *memberlist.Node) (nodeMeta, error) {
	if err := checkID(n.Name); err != nil {
		return nodeMeta{}, err
	}
	if at, ok := netip.AddrFromSlice(n.Addr); !ok || !reachable(netip.AddrPortFrom(at, n.Port)) {
		return nodeMeta{}, errors.New("the node advertises no reachable address; set --advertise on it")
	}
	c, err := decodeNodeMeta(n.Meta)
	if err != nil {
		return nodeMeta{}, err
	}
	if c.cluster != g.conf.Cluster {
		return nodeMeta{}, g.otherClusterError(c)
	}
	if n.Name == g.conf.ID {
		if c.incarnation > g.conf.Incarnation {
			return nodeMeta{}, g.clonedNodeError(n.Address(), c)
		}
		return c, nil
	}
	if g.entries[n.Name] == nil && len(g.entries) >= maxMembers {
		return nodeMeta{}, errFull
	}
	if g.forgotten[n.Name] {
		return nodeMeta{}, errors.New("the node was removed from the cluster; join it again with a new token")
	}
	if p := g.detector.peers[n.Name]; p != nil && (c.incarnation < p.incarnation || c.incarnation == p.incarnation && p.state == Left) {
		return nodeMeta{}, errStale
	}
	return c, nil
}

func (g *Gossip) otherClusterError(c nodeMeta) error {
	return fmt.Errorf("the node belongs to cluster %s, not %s; join it with a new token", c.cluster, g.conf.Cluster)
}

func (g *Gossip) clonedNodeError(address string, c nodeMeta) error {
	return fmt.Errorf("this node's ID %s was seen at %s with incarnation %d (local: %d): its data directory "+
		"was cloned or is an old copy; join as a new node", g.conf.ID, address, c.incarnation, g.conf.Incarnation)
}

// updateMember records what memberlist reports about another member. mu must be held.
func (g *Gossip) updateMember(n *memberlist.Node, c nodeMeta) {
	e := g.entries[n.Name]
	if e == nil {
		e = &entry{}
		g.entries[n.Name] = e
	}
	e.address, e.incarnation, e.meta = n.Address(), c.incarnation, c.meta
	g.detector.known(g.now(), n.Name, c.incarnation, c.meta.Role == Server)
	g.publish(true)
}

// NotifyMerge rejects a join with another cluster. memberlist calls it on both sides.
func (d *delegate) NotifyMerge(nodes []*memberlist.Node) error {
	for _, n := range nodes {
		c, err := decodeNodeMeta(n.Meta)
		switch {
		case err != nil: // NotifyAlive rejects only this node
		case c.cluster != d.g.conf.Cluster:
			return fmt.Errorf("%s at %s: %w", clip(n.Name), n.Address(), d.g.otherClusterError(c))
		case n.Name == d.g.conf.ID && c.incarnation > d.g.conf.Incarnation:
			return d.g.clonedNodeError(n.Address(), c)
		}
	}
	return nil
}

// NotifyConflict is called when one ID appears at two addresses.
func (d *delegate) NotifyConflict(existing, other *memberlist.Node) {
	g := d.g
	g.mu.Lock()
	defer g.mu.Unlock()
	if other.Name == g.conf.ID {
		g.conflict = true
		g.warnRejected(other.Name, fmt.Sprintf("the cluster still lists this node at %s instead of %s; if no agent runs there, "+
			"this resolves within seconds", other.Address(), existing.Address()))
		return
	}
	g.warnRejected(other.Name, fmt.Sprintf("duplicate node ID at %s and %s; join one of them as a new node",
		existing.Address(), other.Address()))
}

// NotifyJoin is called when a node becomes alive.
func (d *delegate) NotifyJoin(n *memberlist.Node) { d.alive(n) }

// NotifyUpdate is called when a node's metadata changes.
func (d *delegate) NotifyUpdate(n *memberlist.Node) { d.alive(n) }

func (d *delegate) alive(n *memberlist.Node) {
	g := d.g
	g.mu.Lock()
	defer g.mu.Unlock()
	c, err := decodeNodeMeta(n.Meta)
	if err != nil || n.Name == g.conf.ID || g.forgotten[n.Name] {
		return // NotifyAlive has admitted it, so there is no error; it may have been removed since
	}
	g.updateMember(n, c)
	g.entries[n.Name].dead = false
}

// NotifyLeave is called when memberlist declares a node dead or left. It does not report which.
func (d *delegate) NotifyLeave(n *memberlist.Node) {
	g := d.g
	g.mu.Lock()
	defer g.mu.Unlock()
	if e := g.entries[n.Name]; e != nil {
		e.dead = true
		g.detector.vanished(g.now(), n.Name)
		g.publish(false)
		g.wakeConnect()
	}
}

// wakeConnect makes connect check for work. It never blocks.
func (g *Gossip) wakeConnect() {
	select {
	case g.wake <- struct{}{}:
	default:
	}
}

// connect joins the cluster, and reconnects to lost members after a partition.
func (g *Gossip) connect(ctx context.Context, m *memberlist.Memberlist) {
	retry, last := retryMin, ""
	settle, known := 0, 0
	var settled time.Time // time of the last push/pull with a seed
	for {
		do := g.pendingWork()
		for _, address := range do.contact {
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
			if do.quiet > 2*settleQuiet { // the seed does not know the expected node
				do.seeds = []string{do.fresh}
			}
			_ = g.join(ctx, m, do.seeds)
		case settle > 0 && time.Since(settled) >= settlePause:
			settle--
			settled = time.Now()
			_ = g.join(ctx, m, do.seeds) // if no seed responds, gossip delivers the members later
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
		case do.join || len(do.contact) > 0:
			again = time.After(retry)
			retry = min(2*retry, retryMax)
		case do.fresh != "":
			again = time.After(announceGrace)
		default:
			retry = retryMin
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

// connectWork is the pending work of connect.
type connectWork struct {
	seeds   []string      // all but this node's own address
	join    bool          // join through the seeds: this node is alone or not accepted
	contact []string      // addresses of unknown senders, and of one lost member
	fresh   string        // address of a recently expected node, which gossip may still announce
	quiet   time.Duration // time since the last such node was expected
}

func (g *Gossip) pendingWork() connectWork {
	g.mu.Lock()
	defer g.mu.Unlock()
	do := connectWork{contact: g.toContact}
	g.toContact = nil
	alone := true
	var dead, fresh []string
	var last time.Duration
	for _, id := range slices.Sorted(maps.Keys(g.entries)) {
		switch e := g.entries[id]; {
		case !e.dead:
			alone = false
		case g.detector.peers[id].state == Left:
		case e.expected > 0 && g.now() < e.expected+announceGrace:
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
	do.seeds = slices.DeleteFunc(slices.Clone(g.conf.Seeds), func(s string) bool { return s == g.address.String() })
	do.join = len(do.seeds) > 0 && (alone || g.conflict)
	g.conflict = false
	if len(dead) > 0 {
		g.turn++
		do.contact = append(do.contact, dead[g.turn%len(dead)])
	}
	return do
}

// join tries the seeds in order until one responds.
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
			errs = append(errs, fmt.Errorf("join the cluster at %s: %w", clip(seed), explainJoinError(err)))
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

// explainJoinError rewrites memberlist's join errors whose text does not reveal the cause.
func explainJoinError(err error) error {
	if strings.Contains(err.Error(), "could decrypt") {
		return errors.New("the gossip keys differ: this node belongs to another cluster, or missed a key rotation " +
			"and will receive the new keys through Raft")
	}
	return err
}
