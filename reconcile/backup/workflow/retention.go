package workflow

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Preupload is the trigger of a snapshot that only uploads data ahead of a stop. It is never restored.
const Preupload = "preupload"

// Expired returns the IDs of the snapshots that the good snapshot latest makes obsolete. all is sorted
// oldest first.
//
// Only earlier snapshots of the same cluster, replica and purpose expire, and the newest one of each
// volume on each node never does. So a service that starts empty after a disaster cannot displace the
// backups of its lost data.
func Expired(all []volumes.Snapshot, latest volumes.Snapshot, policy manifest.Backup) (ids []string) {
	at := slices.IndexFunc(all, func(s volumes.Snapshot) bool { return s.ID == latest.ID })
	if policy.KeepLast == 0 && policy.KeepWithin == 0 {
		return nil
	}
	covered, count := map[[2]string]bool{}, 0
	for _, s := range slices.Backward(all[:at+1]) {
		if !IsSameReplica(s, latest) || purposeOf(s) != purposeOf(latest) {
			continue
		}
		count++
		keep := count <= max(1, policy.KeepLast) || all[at].Time.Sub(s.Time) < policy.KeepWithin.Std()
		for _, name := range append(state.Keys(s.Volumes), "") { // the cluster state has no volume
			keep = keep || !covered[[2]string{s.NodeID, name}]
			covered[[2]string{s.NodeID, name}] = true
		}
		if !keep {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

// Temporary returns the IDs of the snapshots of a replica that only prepared a stop. Those include a live upload that
// its operation had to finish in one.
func Temporary(all []volumes.Snapshot, latest volumes.Snapshot) (ids []string) {
	isFinished := map[string]bool{}
	_, isSeparate := volumes.SplitReplica(latest.Replica)
	for _, s := range slices.Backward(all) {
		if !IsSameReplica(s, latest) {
			continue
		}
		if s.Trigger == Preupload || isSeparate && isFinished[s.Operation] {
			ids = append(ids, s.ID)
		} else {
			isFinished[s.Operation] = true
		}
	}
	slices.Reverse(ids)
	return ids
}

// EstimateStored returns the space that the snapshots of a replica take: all of the oldest, and what the others added.
func EstimateStored(all []volumes.Snapshot, latest volumes.Snapshot) (bytes int64) {
	isFirst := true
	for _, s := range all {
		switch {
		case !IsSameReplica(s, latest):
		case isFirst:
			bytes, isFirst = s.Bytes, false
		default:
			bytes += s.Added
		}
	}
	return bytes
}

// NeededSnapshots returns the IDs of the snapshots that retention must keep regardless of its
// rules: those that a rollback to the last deployed revision restores, and those that operations wait to use.
func NeededSnapshots(v *state.View) (ids []string) {
	var parts []volumes.Part
	for name := range v.Stacks.All() {
		parts = append(parts, neededPoint(v, name).Parts...)
	}
	for _, e := range volumes.Operations.All(v) {
		if op := e.Value; op.Kind != volumes.Backup && !op.IsDecided() {
			parts = append(parts, op.Parts...)
		}
	}
	for _, e := range coverage.Sizes.All(v) { // the last one with the files of a directory that is empty now
		if !e.Value.Saved.Emptied.IsZero() {
			parts = append(parts, volumes.Part{Snapshot: e.Value.Saved.Filled})
		}
	}
	for _, part := range parts {
		if part.Snapshot.ID != "" {
			ids = append(ids, part.Snapshot.ID)
		}
	}
	return ids
}

// yield ends retention or a rehearsal that delays a restore or an update, and retention that a user
// canceled. It reports whether it changed the phase. The next backup applies the retention again.
func (p *planner) yield(op *volumes.Operation) bool {
	isRehearsing := op.Rehearse && !op.IsDecided()
	if !op.IsApplyingRetention() && !isRehearsing {
		return false
	}
	cause := op.Abort
	for i := range p.all {
		other := &p.all[i].Value
		isUrgent := !other.IsDecided() && (other.Kind == volumes.Restore || other.Trigger == volumes.Update)
		// Retention locks its repository for all stacks.
		isLockedOut := !isRehearsing && slices.ContainsFunc(other.Parts, func(theirs volumes.Part) bool {
			return slices.ContainsFunc(op.Parts, func(own volumes.Part) bool {
				return own.Policy.Repository == theirs.Policy.Repository
			})
		})
		if cause == "" && isUrgent && (other.Stack == op.Stack || isLockedOut) {
			cause = "interrupted for " + string(other.Kind) + " " + other.ID
		}
	}
	if isRehearsing {
		op.Abort = cause
	}
	if isRehearsing || cause == "" || len(op.PendingNodes(p.v)) == 0 {
		return false
	}
	op.Phase, op.Warning = nextPhase(op), cmp.Or(op.Warning, "retention was "+cause)
	return true
}

// recordRetention stores the result of the retention that followed a backup.
func (p *planner) recordRetention(op *volumes.Operation, failure string) state.Item {
	if !op.IsApplyingRetention() || op.Trigger == volumes.Prune {
		return nil
	}
	item := p.updateResults(op, func(_ *volumes.BackupHistory, r *volumes.BackupResult, _ volumes.Part) { r.RetentionError = failure })
	if stored := op.Parts[0].Snapshot.Stored; stored > 0 && p.coverage.LastSize(op.Stack, op.Parts[0], op.Parts[0].Volumes[0]).Upload != nil {
		item = append(item, p.updateUpload(op, func(upload *coverage.Upload) { upload.Stored = stored })...)
	}
	return item
}

// IsSameReplica reports whether two snapshots belong to the same replica of a service in one cluster.
func IsSameReplica(a, b volumes.Snapshot) bool {
	owner := func(s volumes.Snapshot) [5]string {
		return [5]string{s.Cluster, s.Source, s.Stack, s.Service, s.Replica}
	}
	return owner(a) == owner(b)
}

func purposeOf(s volumes.Snapshot) string {
	if s.Trigger == volumes.Manual {
		return volumes.Scheduled
	}
	return s.Trigger
}
