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
		at := slices.IndexFunc(parts, func(part Part) bool { return part.Service == service && part.Policy.ClusterState })
		if at < 0 || p.isStateBackupQueued(name, service) {
			continue
		}
		op := p.newBackup(name, Manual, key+" "+done.ID)
		op.Parts = []Part{statePart(parts[at], p.self)}
		item = append(item, Create(op, p.now))
	}
	return item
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
