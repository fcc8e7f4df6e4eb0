package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/cluster/transport/gossip"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Leader does the leader's part of membership during one term.
type Leader struct {
	*Manager
	control.Leader
}

// Change is the effect of an operation. The caller commits it together with an audit event.
type Change struct {
	Message string
	Item    state.Item
}

func newChange(message string, item state.Item) (Change, error) {
	return Change{Message: message, Item: item}, nil
}

// Bootstrap creates the CA and the gossip key if the cluster lacks them.
func (l *Leader) Bootstrap(ctx context.Context) error {
	v := l.View()
	var items []state.Item
	if c, _ := v.Clusters.Get("cluster"); c.Value.Roots == "" {
		a, err := trust.NewAuthority(c.Value.ID, l.cfg.Now())
		if err != nil {
			return err
		}
		item, err := l.putCA(v, a)
		if err != nil {
			return err
		}
		items = append(items, item)
	}
	if _, ok := v.Secrets.Get(sealedvalues.GossipKeys); !ok {
		item, err := l.putKeyring(v, Keyring{Keys: [][]byte{newGossipKey()}},
			l.cfg.Secrets.Recipients(sealedvalues.GossipKeys))
		if err != nil {
			return err
		}
		items = append(items, item)
	}
	if len(items) == 0 {
		return nil
	}
	_, err := l.Propose(ctx, state.Command{Actor: "leader", Items: items})
	return err
}

// RunRaftConfig is the controller that keeps the Raft configuration in line with the node table.
func (l *Leader) RunRaftConfig(ctx context.Context, _ control.Leader) error {
	work := periodic.OnChange("raft-configuration", l)
	return work.Run(ctx, func(ctx context.Context, view *state.View) (time.Duration, error) {
		var next configChange
		members, err := l.cfg.Store.Servers()
		if l.isHandingOver.Load() {
			next.later = true
		} else if err == nil {
			var change bool
			if next, change = nextConfigChange(view, members, l.cfg.Store.Unreached(), l.cfg.ID, l.Now().Log); change {
				if err = l.applyConfigChange(ctx, next); err == nil {
					return periodic.AtOnce, nil
				}
				l.cfg.Logger.Warn("failed to update the Raft configuration", "err", err)
			}
		}
		if err != nil || next.later {
			return retryInterval, nil
		}
		return 0, nil
	})
}

func (l *Leader) applyConfigChange(ctx context.Context, next configChange) error {
	if next.remove != "" {
		l.cfg.Logger.Info("removing Raft member", "other", next.remove)
		return l.cfg.Store.RemoveServer(ctx, next.remove)
	}
	l.cfg.Logger.Info("updating Raft member", "other", next.put.ID, "address", next.put.Address, "votes",
		next.put.Voter)
	return l.cfg.Store.PutServer(ctx, next.put)
}

// RemoveNode prepares the removal of a node, which also rotates the gossip and overlay keys.
func (l *Leader) RemoveNode(ctx context.Context, op api.Operation) (Change, error) {
	v := l.View()
	id, err := api.FindNode(v, op.Node)
	if err != nil {
		return Change{}, err
	}
	item, message, err := operate.RemoveNode(v, id, op.Force, l.Now())
	if err == nil {
		err = l.checkQuorumWithout(ctx, v, id)
	}
	if errors.Is(err, errOnlyVoter) {
		return Change{}, l.handOverVote(ctx, v)
	}
	if err != nil {
		return Change{}, api.Conflictf("%v", err)
	}
	ring, err := l.rotateGossipKey(v, id)
	if err != nil {
		return Change{}, err
	}
	item = slices.Concat(item, ring, l.rotateOverlayKeys(v))
	if e, _ := v.Nodes.Get(id); e.Value.Role != state.RoleWorker {
		message += "; this server held the CA key and the source and registry credentials: if it is compromised, " +
			"change the credentials " +
			"and run `gitopsctl rotate authority --now`"
	}
	return newChange(message, item)
}

// checkQuorumWithout fails if removing a server would lose quorum. A removed server is disconnected
// at once, so a majority of the other voters must be alive and replicating.
func (l *Leader) checkQuorumWithout(ctx context.Context, v *state.View, id string) error {
	members, err := l.cfg.Store.Servers()
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(members, func(m store.Server) bool { return m.ID == id && m.Voter }) {
		return nil
	}
	here := map[string]bool{} // from gossip, because a stopped node is not marked as gone immediately
	if pool := l.Gossip(); pool != nil {
		for _, m := range pool.Members() {
			here[m.ID] = m.State == gossip.Here
		}
	}
	others, able := 0, 0
	var refuse []string
	for _, m := range members {
		if !m.Voter || m.ID == id {
			continue
		}
		others++
		switch {
		case !here[m.ID]:
		case m.ID == l.cfg.ID, isReplicating(m.ID, l.cfg.Store.Unreached()) && l.cfg.Store.Takes(ctx, m.ID) == nil:
			able++
		default:
			e, _ := v.Nodes.Get(m.ID)
			refuse = append(refuse, e.Value.Name)
		}
	}
	e, _ := v.Nodes.Get(id)
	switch {
	case able > others/2:
		return nil
	case others == 0:
		return errOnlyVoter
	case able+len(refuse) > others/2:
		return fmt.Errorf("removing %s would lose quorum because replication to %s is failing; check disk space, "+
			"clock and firewall there first",
			e.Value.Name, strings.Join(refuse, " and "))
	default:
		return fmt.Errorf("of the %d other voters only %d are reachable, so removing %s would lose quorum; "+
			"remove the unreachable servers first", others, able+len(refuse), e.Value.Name)
	}
}
