package workflow

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// renewStateBackups queues the backups of the cluster state again once data has its first snapshot. A cluster that is
// restored from an earlier one would not know that data, and would start its service empty.
func (p *planner) renewStateBackups(done *Operation) (item state.Item) {
	isFirst := func(part Part) bool {
		return part.Replica != ClusterState && part.Snapshot.ID != "" && lastResult(p.v, done.Stack, part).Snapshot == ""
	}
	if done.Error != "" || !slices.ContainsFunc(done.Parts, isFirst) {
		return nil
	}
	for key, e := range histories.All(p.v) {
		if e.Value.Results[ClusterState].Snapshot == "" {
			continue
		}
		name, service, _ := strings.Cut(key, "/")
		parts := PartsOf(p.v, name)
		at := slices.IndexFunc(parts, func(part Part) bool {
			return part.Service == service && part.Policy.ClusterState && !part.Policy.Default
		})
		if at < 0 || p.isStateBackupQueued(name, service) {
			continue
		}
		op := p.newBackup(name, Manual, key+" "+done.ID)
		op.Parts = []Part{statePart(parts[at], p.self)}
		item = append(item, Create(op, p.now))
	}
	return item
}

// followWithState queues a backup of the cluster state after the last one of a series, so that
// a rebuild knows all that the series has saved.
func (p *planner) followWithState(done *Operation) state.Item {
	policy := done.Parts[0].Policy
	repository, exists := Repositories.Get(p.v, policy.Repository)
	isRented := !policy.Default && !slices.ContainsFunc(done.Parts, func(part Part) bool { return !isOnRestrictedWorker(p.v, part) })
	isWanted := exists && (policy.ClusterState || repository.Value.StateRecipient != "" && !isRented)
	isOnlyFailure := done.Error != "" && done.Trigger == Manual
	if !isWanted || isOnlyFailure || !done.leavesStateToSeries() || done.Parts[0].Replica == ClusterState {
		return nil
	}
	for i := range p.all {
		next := &p.all[i].Value
		isSameSeries := next.leavesStateToSeries() && next.Parts[0].Policy.Repository == policy.Repository
		if isSameSeries && next.ID != done.ID && !next.IsDecided() {
			return nil
		}
	}
	withData := max(0, slices.IndexFunc(done.Parts, func(part Part) bool { return len(part.Volumes) > 0 }))
	op := Operation{ID: done.ID + "s", Kind: Backup, Trigger: done.Trigger, Actor: done.Actor, Stack: done.Stack}
	op.Parts = []Part{statePart(done.Parts[withData], p.self)}
	return state.Item{Create(op, p.now)}
}

// leavesStateToSeries reports whether an operation is a backup that no deployment waits for, and whose policy does not
// save the cluster state with each of its own.
func (op *Operation) leavesStateToSeries() bool {
	policy := &op.Parts[0].Policy
	return op.Kind == Backup && (op.Trigger == Scheduled || op.Trigger == Manual) && (policy.Default || !policy.ClusterState)
}

func (p *planner) isStateBackupQueued(stack, service string) bool {
	return slices.ContainsFunc(p.all, func(e state.Entry[Operation]) bool {
		op := &e.Value
		return op.Stack == stack && op.Kind == Backup && !op.IsDecided() &&
			op.Parts[0].Service == service && op.Parts[0].Replica == ClusterState
	})
}

// statePart returns the backup of the cluster state that accompanies a part.
func statePart(of Part, leader string) Part {
	of.Policy.Consistency = manifest.ConsistencyLive
	return Part{BackupOrigin: of.BackupOrigin, Node: leader, Replica: ClusterState}
}
