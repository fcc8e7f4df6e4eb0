package cluster

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// This file has the one rule for agents before [state.OldestPeerFormat]. While they keep the log older than that, the
// leader only tracks liveness, grants leases, removes nodes and ends a restore. No other code on the leader needs to
// know an older format.

func hasPeerFormat(v *state.View) bool { return v.Format >= state.OldestPeerFormat }

// raiseFormat moves the log to the newest format that the nodes allow. It reports whether it proposed anything.
func (l *leader) raiseFormat(ctx context.Context, v *state.View) (bool, error) {
	format := v.Readable(l.cfg.ID)
	if format < state.OldestPeerFormat {
		now := l.Now().Log
		if l.waitingSince.IsZero() {
			l.waitingSince = now
		}
		l.raiseAt = nodes.LeaveBehindAt(v, l.cfg.ID, l.waitingSince)
		if !l.raiseAt.IsZero() && !now.Before(l.raiseAt) {
			format = state.OldestPeerFormat
		}
	}
	if format <= v.Format {
		return false, nil
	}
	// Any command of the leader raises the log format, but an idle cluster has none.
	_, err := l.Propose(ctx, state.Command{Actor: "leader", Format: format})
	return true, err
}

// endUpgradeWait starts what has waited for the format, once the log has it. It runs in the decision loop.
func (l *leader) endUpgradeWait(v *state.View) (isOver bool) {
	select {
	case <-l.upgraded:
		return true
	default:
	}
	if !hasPeerFormat(v) {
		return false
	}
	l.raiseAt = time.Time{}
	l.resumedAt.Store(new(l.cfg.Store.Now()))
	close(l.upgraded)
	return true
}

// afterUpgrade delays a controller until the wait is over.
func (l *leader) afterUpgrade(run control.LeaderLoop) control.LeaderLoop {
	return func(ctx context.Context, c control.Leader) error {
		select {
		case <-l.upgraded:
			return run(ctx, c)
		case <-ctx.Done():
			return nil
		}
	}
}

// whenActive delays a controller until neither a restore nor old nodes pause the cluster.
func (l *leader) whenActive(run control.LeaderLoop) control.LeaderLoop {
	return l.restore.After(l.afterUpgrade(run))
}

// pendingUpgrade returns why the leader waits, if it does. One of an earlier release does not wait for the same nodes.
func (n *Node) pendingUpgrade(v *state.View) (why state.Reason, isPending bool) {
	leaderID, _ := n.Voters()
	record, _ := v.Nodes.Get(leaderID)
	hasRule := leaderID == n.cfg.ID || record.Value.Format > state.OldestPeerFormat
	outdated := nodes.Outdated(v, leaderID)
	if !hasRule || hasPeerFormat(v) || len(outdated) == 0 {
		return why, false
	}
	var names []string
	for _, node := range outdated {
		names = append(names, node.Name)
	}
	slices.Sort(names)
	why = state.Reason{ID: catalog.ClusterUpgradePending, Message: "deployments, failover, backups and alerts are paused " +
		"while nodes run a release before 0.12.0; tasks keep running"}
	if stopped := stoppedServices(v); len(stopped) > 0 {
		why.Message += ", but an unfinished update or backup keeps " + state.ListSome(stopped) + " stopped"
	}
	why = why.Advise("upgrade gitopsd on %s", strings.Join(names, ", "))
	if slices.ContainsFunc(outdated, nodes.IsAway) {
		why = why.Advise("a node that is unreachable for a minute is left behind")
	}
	return why, true
}

// stoppedServices lists the services without a running task that only the leader can start.
func stoppedServices(v *state.View) (keys []string) {
	for _, stack := range status.All(v) {
		for _, svc := range stack.Services {
			key := state.ServiceKey(stack.Name, svc.Name)
			isInterrupted := svc.Step == state.StepUpdating || svc.Step == state.StepRollback || svc.Reason.ID == catalog.VolumeHeld
			if isInterrupted && !hasTaskToRun(v, key) {
				keys = append(keys, key)
			}
		}
	}
	return keys
}

func hasTaskToRun(v *state.View, service string) bool {
	for _, t := range v.TasksOf(service) {
		if t.Value.Desired == state.DesiredRun {
			return true
		}
	}
	return false
}

// checkUpgrade refuses an operation that cannot run while the leader waits.
func (n *Node) checkUpgrade(kind api.OperationKind) error {
	if why, isPending := n.pendingUpgrade(n.View()); isPending && !kind.Has(api.RunsBesideOldNodes) {
		return api.Deniedf(why.ID, "%s", why.Message)
	}
	return nil
}

// runUpgradeNotice is the controller that announces a wait which needs an operator. An event keeps later terms from
// repeating that.
func (l *leader) runUpgradeNotice(ctx context.Context, _ control.Leader) error {
	needsOperator := func(node state.Node) bool { return !nodes.IsAway(node) && !node.Unheard }
	for !hasPeerFormat(l.View()) && !wasUpgradeAnnounced(l.View()) && ctxtime.Sleep(ctx, nodes.UpgradeGrace) {
		v := l.View()
		why, isPending := l.pendingUpgrade(v)
		if !isPending || !slices.ContainsFunc(nodes.Outdated(v, l.cfg.ID), needsOperator) {
			continue
		}
		for _, f := range l.features {
			if f.Announce != nil {
				f.Announce(ctx, "the cluster waits for its nodes to be upgraded", why)
			}
		}
		now := l.Now()
		event := state.Event{Time: now.Wall.UTC(), Kind: "upgrade", Actor: "leader", Reason: why}
		return control.ProposeAll(ctx, l, "leader", []state.Item{{state.Set(state.EventKey(now.Log, 0), event)}})
	}
	return nil
}

func wasUpgradeAnnounced(v *state.View) bool {
	for _, e := range v.Events.All() {
		if e.Value.Reason.ID == catalog.ClusterUpgradePending {
			return true
		}
	}
	return false
}
