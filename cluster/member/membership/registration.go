package membership

import (
	"context"
	"net"
	"reflect"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

const (
	// CatchUpTimeout is how long a starting agent waits for log entries before it runs tasks from
	// its local state, for example after a reboot without quorum.
	CatchUpTimeout = 10 * time.Second
	// retryInterval is the delay between attempts that depend on other nodes.
	retryInterval = time.Second
)

// CaughtUp returns a channel that is closed once IsCaughtUp is true.
func (m *Manager) CaughtUp() <-chan struct{} { return m.caughtUp }

// MarkCaughtUp declares the replica current. It may be called repeatedly.
func (m *Manager) MarkCaughtUp() { m.caughtUpOnce.Do(func() { close(m.caughtUp) }) }

const removedMessage = "this node was removed from the cluster and its containers are unmanaged; " +
	"run `gitopsd teardown` to remove them; it prints how to continue with the volumes"

// resetAdvice prepares a machine for a new membership.
const resetAdvice = "follow the steps that `gitopsd teardown` prints, which keep the volumes"

// Eviction returns why the cluster no longer accepts this node, or "".
func (m *Manager) Eviction() string {
	if m.View().Removed.Ref(m.cfg.ID) != nil {
		return removedMessage
	}
	if why := m.eviction.Load(); why != nil {
		return *why
	}
	return ""
}

// IsCaughtUp reports whether the replica has every entry from before this agent started, or has
// given up waiting for them.
func (m *Manager) IsCaughtUp() bool {
	select {
	case <-m.caughtUp:
		return true
	default:
		return false
	}
}

// RecordUpdate returns the change that brings this node's record up to date, or nil.
func (m *Manager) RecordUpdate(v *state.View) state.Item {
	e, ok := v.Nodes.Get(m.cfg.ID)
	record := m.cfg.Record
	if ok {
		copyProtectedFields(&record, e.Value)
		record.Booted = e.Value.Booted
		if e.Value.Boot != "" && e.Value.Boot != record.Boot {
			record.Booted = m.Now().Log
		}
	}
	record.OverlayKeys = e.Value.OverlayKeys
	if m.cfg.Member != nil {
		if made := m.currentOverlayKey(); made.public != "" {
			record.Overlay, record.OverlayKeys = made.public, made.count
		}
		record.Incarnation = m.Incarnation
		if port := m.Port(); port != nil {
			p := port.Identity().Peer()
			record.Certificate = &state.Certificate{Root: p.Root.String(), Ends: p.NotAfter.UTC()}
		} else if record.Port == "" { // the machine has no address yet, and the next check for a clone needs the old one
			record.Port = e.Value.Port
			record.Gossip = e.Value.Gossip
			record.Addr = e.Value.Addr
			record.Certificate = e.Value.Certificate
		} else {
			record.Port, record.Gossip, record.Addr, record.Certificate = "", "", "", nil // the port is closed
		}
	}
	fault, cause := m.cfg.Store.Halted(), state.CauseStorage
	if fault == nil {
		fault = m.cfg.Store.Fault()
	}
	if fault == nil {
		fault, cause = m.cfg.RuntimeFault(), state.CauseRuntime
	}
	if fault != nil && v.Nodes.Len() > 1 {
		record.Stuck, record.StuckCause = fault.Error(), cause
	}
	if peers := m.cfg.UnreachablePeers(); len(peers) > 0 && v.Format >= state.ReachabilityFormat {
		record.Unreachable = peers
	}
	if m.wasCutOff() { // that explains a new failure
		isNew := func(id string) bool { return !slices.Contains(e.Value.Unreachable, id) }
		record.Unreachable = append([]string(nil), slices.DeleteFunc(slices.Clone(record.Unreachable), isNew)...)
	}
	if ok && reflect.DeepEqual(&e.Value, state.ForFormat(&record, v.Format)) {
		return nil
	}
	item, now := state.Item{state.Put(m.cfg.ID, e.Version, record)}, m.Now()
	for i, why := range status.OverlayChanges(v, m.cfg.ID, record.Unreachable) {
		event := state.Event{Time: now.Wall.UTC(), Kind: "overlay", Reason: why}
		item = append(item, state.Set(state.EventKey(now.Log, i), event))
	}
	return item
}

// overlayRecovery is how long the overlay may take to work again after the link to the leader does.
const overlayRecovery = 12 * time.Second

// wasCutOff reports whether this node has just been without a leader.
func (m *Manager) wasCutOff() bool {
	at := m.leaderlessAt.Load()
	return at != nil && time.Since(*at) < overlayRecovery
}

// RunRegistration is the controller that keeps this node's record up to date. Its first write acts
// as a barrier: once the replica has applied it, the node has caught up and may start tasks.
func (m *Manager) RunRegistration(ctx context.Context, _ control.State) error {
	var (
		checkedAt  time.Time // last eviction check
		last       state.Item
		seen       uint64
		err        error // of the last pass
		hasWarned  bool
		advancedAt = time.Now() // zero once the lack of progress was handled
	)
	work := periodic.Work{Name: "registration", Interval: retryInterval, Log: m}
	work.WakesOn = func(*state.View, uint64) bool { return err == nil }
	return work.Run(ctx, func(ctx context.Context, view *state.View) (time.Duration, error) {
		if view.Index > seen { // still catching up
			seen = view.Index
			advancedAt = time.Now()
		}
		if !advancedAt.IsZero() && time.Since(advancedAt) >= CatchUpTimeout {
			advancedAt = time.Time{}
			m.continueAlone(ctx, view)
		}
		switch err = m.proposeNodeRecord(ctx, view, &last); {
		case err == nil:
			hasWarned = false
			m.eviction.Store(nil)
		case ctx.Err() == nil && m.IsCaughtUp():
			if !hasWarned {
				m.cfg.Logger.Warn("failed to register node", "err", err)
				hasWarned = true
			}
			if m.eviction.Load() == nil && time.Since(checkedAt) >= CatchUpTimeout { // repeat after a partition
				m.checkEviction(ctx)
				checkedAt = time.Now()
			}
		}
		if isAtRest := err == nil && advancedAt.IsZero(); isAtRest && m.isLone(view) {
			return periodic.Sweep, nil
		}
		return 0, nil
	})
}

// continueAlone handles a replica that has received nothing for [CatchUpTimeout].
func (m *Manager) continueAlone(ctx context.Context, view *state.View) {
	switch {
	case m.IsCaughtUp():
	case view.Nodes.Len() > 0:
		m.MarkCaughtUp()
		m.cfg.Logger.Warn("no leader found; running tasks from local state", "after", CatchUpTimeout.String())
		m.checkEviction(ctx)
	case m.Port() != nil:
		m.cfg.Logger.Error("node joined, but no server can reach it; "+
			"open the cluster ports in the firewall, or if the address is wrong, run `gitopsctl node rm` "+
			"on another node, follow the steps of `gitopsd teardown`, and join with --advertise", "others_reach_it_at",
			m.cfg.Record.Port)
	}
}

// checkEviction tests whether the servers still accept this node, and returns why not. A removed node cannot
// learn that from the log.
func (m *Manager) checkEviction(ctx context.Context) string {
	port := m.Port()
	if port == nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, retryInterval)
	defer cancel()
	for id, e := range m.View().Nodes.All() {
		if id == m.cfg.ID || e.Value.Port == "" || e.Value.Role == state.RoleWorker {
			continue
		}
		c, err := port.Dial(ctx, ProtoNode, e.Value.Port, id)
		if err == nil {
			_ = c.Close() // only the handshake matters
			return ""
		}
		var why string
		switch trust.CodeOf(err) {
		case trust.CodeRevoked:
			why = removedMessage
		case trust.CodeOtherCluster:
			why = "the cluster's CA was replaced while this node was offline; " +
				"run `gitopsctl node rm` on another node, " +
				"then " + resetAdvice
		default:
			continue
		}
		m.cfg.Logger.Error("node is no longer a cluster member", "problem", why, "err", err)
		m.eviction.Store(&why)
		return why
	}
	return ""
}

// proposeNodeRecord proposes this node's record if it changed. last holds the previous proposal,
// which a stuck replica never sees applied.
func (m *Manager) proposeNodeRecord(ctx context.Context, v *state.View, last *state.Item) error {
	self, known := v.Nodes.Get(m.cfg.ID)
	if !known {
		return nil // bootstrap or a join creates the record
	}
	if self.Value.Joining() && !m.hasClusterKeys(v, self.Value) {
		return nil // the leader is about to seal them
	}
	if _, _, ok := m.cfg.Store.Leader(); !ok {
		m.leaderlessAt.Store(new(time.Now()))
		return m.announceAddress(ctx, v, self, last)
	}
	failed := m.rotateOverlayKeyIfDue(ctx, v) // a failure does not block the rest of the record
	item := m.RecordUpdate(v)
	if len(item) == 0 {
		m.MarkCaughtUp()
		return failed
	}
	if reflect.DeepEqual(item[:1], *last) { // without the events, whose times differ
		return failed
	}
	res, err := m.Propose(ctx, state.Command{Actor: "node/" + m.cfg.ID, Items: []state.Item{item}})
	if err != nil {
		return err
	}
	*last = item[:1]
	if control.Await(ctx, m, res.Index); m.View().Index >= res.Index { // otherwise the next attempt sees it
		m.MarkCaughtUp()
	}
	return failed
}

// announceAddress sends this node's address to every known server, if the cluster may have another. The leader then
// replicates to that one, so this node cannot know which server leads.
func (m *Manager) announceAddress(
	ctx context.Context, v *state.View, self state.Entry[state.Node], last *state.Item,
) error {
	next := self.Value
	next.Addr, next.Port, next.Gossip = m.cfg.Record.Addr, m.cfg.Record.Port, m.cfg.Record.Gossip
	item := state.Item{state.Put(m.cfg.ID, self.Version, next)}
	hasMoved := self.Value.Port != "" && next.Port != self.Value.Port
	// A copy of this machine may have moved the node while it was off, which its own replica cannot know.
	isUnheard := m.IsCaughtUp() && self.Value.Incarnation != m.Incarnation
	if !hasMoved && !isUnheard || m.Port() == nil || reflect.DeepEqual(item, *last) {
		return store.ErrNoQuorum
	}
	var servers []*api.Client
	if m.Server != "" {
		c := api.NewClientTo("the server at "+m.Server, func(ctx context.Context) (net.Conn, error) {
			return m.Port().Dial(ctx, ProtoNode, m.Server, "")
		})
		defer c.Close()
		servers = append(servers, c)
	}
	for id, e := range v.Nodes.All() {
		if id == m.cfg.ID || e.Value.Role == state.RoleWorker {
			continue
		}
		if c, err := m.Client(id); err == nil {
			servers = append(servers, c)
		}
	}
	why := store.ErrNoQuorum
	for _, c := range servers {
		ctx, cancel := context.WithTimeout(ctx, retryInterval)
		res, err := c.Propose(ctx, state.Command{Actor: "node/" + m.cfg.ID, Items: []state.Item{item}})
		cancel()
		switch {
		case err == nil && len(res.Refused) == 0:
			*last = item
			return why // until replication resumes
		case api.KindOf(err) == api.Denied:
			why = err
		}
	}
	return why
}

// hasClusterKeys reports whether the cluster keys that this node needs are sealed to it.
func (m *Manager) hasClusterKeys(v *state.View, self state.Node) bool {
	for name, e := range v.Secrets.Below(sealedvalues.ClusterPrefix) {
		if sealedvalues.IsAlwaysRecipient(name, self) && e.Value.Keys[m.cfg.ID] == nil {
			return false
		}
	}
	return true
}
