package membership

import (
	"bytes"
	"context"
	"net"
	"net/netip"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/transport/gossip"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// leaderlessGossipDelay is how long a starting node waits for a leader before it gossips with its
// stored keys. Servers whose addresses changed need gossip to elect one.
const leaderlessGossipDelay = time.Second

// watchState applies changes of roots, revocations, keys and nodes to the port and the gossip.
func (m *Manager) watchState(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	var (
		peersIndex uint64 // index up to which nodes were passed to the gossip
		roots      string
		installed  Keyring
		sealed     []byte // sealed form of the installed keyring
	)
	leaderless, early := time.Now().Add(leaderlessGossipDelay), false
	work := periodic.OnChange("cluster-keys", m, "clusters", "nodes", "removed", "secrets", "tokens")
	work.Event = func() <-chan struct{} {
		if m.IsCaughtUp() { // the coming pass sees it
			return nil
		}
		return m.caughtUp
	}
	err := work.Run(ctx, func(ctx context.Context, view *state.View) (time.Duration, error) {
		if !leaderless.IsZero() && !time.Now().Before(leaderless) {
			leaderless = time.Time{}
			_, _, hasLeader := m.cfg.Store.Leader()
			early = !hasLeader && m.Gossip() == nil
		}
		if c, ok := view.Clusters.Get("cluster"); ok && c.Value.Roots != roots {
			r, err := trust.ParseRoots([]byte(c.Value.Roots))
			if err != nil {
				m.cfg.Logger.Error("failed to parse root certificates", "err", err)
			} else if err = m.Port().UseRoots(r); err != nil && m.IsCaughtUp() {
				m.cfg.Logger.Warn("failed to install root certificates", "err", err)
			}
			// A new node that replays the log may see roots older than its certificate; retry
			// those.
			if err == nil || m.IsCaughtUp() {
				roots = c.Value.Roots
			}
		}
		m.Port().Revoke(removedIDs(view))
		// Peers would reject outdated keys from a replica that is still catching up.
		keysAreUsable := m.IsCaughtUp() || early
		isNeeded := m.Gossip() != nil || !m.isLone(view)
		if e, _ := view.Secrets.Get(sealedvalues.GossipKeys); keysAreUsable && isNeeded && !bytes.Equal(e.Value.Sealed, sealed) {
			if next, err := m.OpenKeyring(view); err == nil {
				if m.Gossip() == nil {
					if err := m.startGossip(ctx, g, next.Keys); err != nil {
						return 0, err
					}
				} else if err := next.install(m.Gossip(), installed); err != nil {
					m.cfg.Logger.Error("failed to install gossip keys", "err", err)
				}
				installed, sealed, early = next, e.Value.Sealed, false
			}
		}
		if m.Gossip() != nil {
			m.updateGossipPeers(view, peersIndex)
			peersIndex = view.Index
		}
		return periodic.Left(time.Now(), leaderless), nil
	})
	if err != nil {
		return err
	}
	return g.Wait()
}

func removedIDs(v *state.View) []string { return v.Removed.Keys() }

// startGossip starts the gossip with all other nodes as seeds.
func (m *Manager) startGossip(ctx context.Context, g *errgroup.Group, keys [][]byte) error {
	role := gossip.Server
	if !m.isServer() {
		role = gossip.Worker
	}
	var seeds []string
	for id, e := range m.View().Nodes.All() {
		if id != m.cfg.ID && e.Value.Gossip != "" {
			seeds = append(seeds, e.Value.Gossip)
		}
	}
	if host, port, err := net.SplitHostPort(m.Server); err == nil {
		if n, err := strconv.Atoi(port); err == nil {
			seeds = append(seeds, net.JoinHostPort(host, strconv.Itoa(n+1))) // gossip uses the next port
		}
	}
	pool, err := gossip.Open(gossip.Config{
		ID:          m.cfg.ID,
		Incarnation: m.Incarnation,
		Cluster:     m.Identity.Peer().Cluster,
		Bind:        m.GossipBind,
		Advertise:   m.cfg.Record.Gossip,
		Keys:        keys,
		Seeds:       seeds,
		Meta: gossip.Meta{
			Role:    role,
			Version: m.cfg.Version,
			Format:  uint32(state.Format),
			API:     m.cfg.Record.Port,
			Raft:    m.cfg.Record.Port,
		},
		Transport: m.Transport,
		Timing:    m.GossipTiming,
		Standby:   m.Standby,
		Logger:    m.cfg.BaseLogger,
	})
	if err != nil {
		return err
	}
	m.gossip.Store(pool)
	close(m.gossipStarted)
	g.Go(func() error { return pool.Run(ctx) })
	return nil
}

// updateGossipPeers passes the nodes that changed after an index, and all removals, to the gossip.
func (m *Manager) updateGossipPeers(v *state.View, since uint64) {
	pool := m.Gossip()
	nodes, known := v.Since(since, "nodes")
	if since == 0 || !known {
		nodes = v.Nodes.Keys()
	}
	for _, id := range nodes {
		e, _ := v.Nodes.Get(id)
		at, err := netip.ParseAddrPort(e.Value.Gossip)
		if id == m.cfg.ID || err != nil || e.Value.Incarnation == 0 {
			continue
		}
		if err := pool.Expect(id, e.Value.Incarnation, at, gossip.Role(roleOf(e.Value))); err != nil {
			m.cfg.Logger.Warn("failed to add gossip peer", "other", id, "err", err)
		}
	}
	for _, id := range removedIDs(v) {
		pool.Forget(id)
	}
}

var presences = map[gossip.State]nodes.Presence{
	gossip.Here:      nodes.PresenceAlive,
	gossip.Suspected: nodes.PresenceSuspected,
	gossip.Gone:      nodes.PresenceGone,
	gossip.Left:      nodes.PresenceLeft,
}

// Liveness converts gossip and replication status to the scheduler's input.
func Liveness(members []gossip.Member, unreached map[string]time.Duration, now time.Time) []nodes.Sighting {
	list := make([]nodes.Sighting, len(members))
	for i, m := range members {
		list[i] = nodes.Sighting{
			Node:        m.ID,
			Incarnation: m.Incarnation,
			Presence:    presences[m.State],
			Format:      int(m.Meta.Format),
			For:         max(0, now.Sub(m.Since)),
			Unreached:   unreached[m.ID],
		}
		if (m.State == gossip.Gone || m.State == gossip.Suspected) && !m.Heard {
			list[i].Presence = nodes.PresenceUnheard
		}
		if m.State == gossip.Suspected && !m.Heard { // suspicion alone never makes a node gone, however long it lasts
			list[i].For = min(list[i].For, nodes.LeftGrace/2)
		}
	}
	return list
}

// Silent returns the nodes that gossip reports as down while there is no leader. See [api.Fresh].
func (m *Manager) Silent() (ids []string) {
	pool := m.Gossip()
	if _, _, hasLeader := m.cfg.Store.Leader(); hasLeader || pool == nil {
		return nil
	}
	for _, other := range pool.Members() {
		if other.State == gossip.Gone || other.State == gossip.Left {
			ids = append(ids, other.ID)
		}
	}
	return ids
}
