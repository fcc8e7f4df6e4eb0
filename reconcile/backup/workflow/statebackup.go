package workflow

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// renewStateBackups queues the backups of the cluster state again once data has its first snapshot. A cluster that is
// restored from an earlier one would not know that data, and would start its service empty.
func (p *planner) renewStateBackups(done *volumes.Operation) (item state.Item) {
	isFirst := func(part volumes.Part) bool {
		return part.Replica != volumes.ClusterState && part.Snapshot.ID != "" && LastResult(p.v, done.Stack, part).Snapshot == ""
	}
	if done.Error != "" || !slices.ContainsFunc(done.Parts, isFirst) {
		return nil
	}
	for key, e := range volumes.BackupHistories.All(p.v) {
		if e.Value.Results[volumes.ClusterState].Snapshot == "" {
			continue
		}
		name, service, _ := strings.Cut(key, "/")
		parts := coverage.PartsOf(p.v, name)
		at := slices.IndexFunc(parts, func(part volumes.Part) bool {
			return part.Service == service && part.Policy.ClusterState && !part.Policy.Default
		})
		if at < 0 || p.isStateBackupQueued(name, service) {
			continue
		}
		op := p.newBackup(name, volumes.Manual, key+" "+done.ID)
		op.Parts = []volumes.Part{statePart(parts[at], p.self)}
		item = append(item, volumes.CreateOperation(op, p.now))
	}
	return item
}

// followWithState queues a backup of the cluster state after the last one of a series, so that
// a rebuild knows all that the series has saved.
func (p *planner) followWithState(done *volumes.Operation) state.Item {
	policy := done.Parts[0].Policy
	_, exists := volumes.Repositories.Get(p.v, policy.Repository)
	isUnrestricted := func(part volumes.Part) bool { return !IsOnRestrictedWorker(p.v, part) }
	isRented := !policy.Default && !slices.ContainsFunc(done.Parts, isUnrestricted)
	isWanted := exists && (policy.ClusterState || RecipientOf(p.v, policy.Repository) != "" && !isRented)
	isOnlyFailure := done.Error != "" && done.Trigger == volumes.Manual
	if !isWanted || isOnlyFailure || !done.LeavesStateToSeries() || done.Parts[0].Replica == volumes.ClusterState {
		return nil
	}
	for i := range p.all {
		next := &p.all[i].Value
		isSameSeries := next.LeavesStateToSeries() && next.Parts[0].Policy.Repository == policy.Repository
		if isSameSeries && next.ID != done.ID && !next.IsDecided() && !next.IsSeparateBackup() {
			return nil
		}
	}
	withData := max(0, slices.IndexFunc(done.Parts, func(part volumes.Part) bool { return len(part.Volumes) > 0 }))
	op := volumes.Operation{ID: done.ID + "s", Kind: volumes.Backup, Trigger: done.Trigger, Actor: done.Actor, Stack: done.Stack}
	op.Parts = []volumes.Part{statePart(done.Parts[withData], p.self)}
	return state.Item{volumes.CreateOperation(op, p.now)}
}

func (p *planner) isStateBackupQueued(stack, service string) bool {
	return slices.ContainsFunc(p.all, func(e state.Entry[volumes.Operation]) bool {
		op := &e.Value
		return op.Stack == stack && op.Kind == volumes.Backup && !op.IsDecided() &&
			op.Parts[0].Service == service && op.Parts[0].Replica == volumes.ClusterState
	})
}

// statePart returns the backup of the cluster state that accompanies a part.
func statePart(of volumes.Part, leader string) volumes.Part {
	of.Policy.Consistency = manifest.ConsistencyLive
	return volumes.Part{BackupOrigin: of.BackupOrigin, Node: leader, Replica: volumes.ClusterState}
}

// IsOnRestrictedWorker reports whether a part's node is a restricted worker.
func IsOnRestrictedWorker(v *state.View, part volumes.Part) bool {
	node, _ := v.Nodes.Get(part.Node)
	return node.Value.Restricted
}
