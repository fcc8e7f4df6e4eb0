// Package volumestatus describes backups and volume operations to users: as API values, notices and metrics.
package volumestatus

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// OfOperation returns what users see of an operation. It omits the policy, whose commands may hold secrets.
func OfOperation(v *state.View, op *volumes.Operation) api.VolumeOperation {
	st := api.VolumeOperation{
		ID: op.ID, Kind: string(op.Kind), Trigger: op.Trigger, Stack: op.Stack, Summary: op.Summary(v),
		Phase: string(op.Phase), Finished: op.IsFinished(v),
		Started: op.Started, Downtime: manifest.Duration(op.Downtime), OldData: op.OldData,
	}
	if op.IsSeparateBackup() && op.Phase == volumes.Preparing {
		st.Phase = string(volumes.Uploading)
	}
	if op.Extract != "" {
		st.Kind = string(volumes.Restore)
	}
	st.Warning, st.Error = currentProblems(v, op)
	st.HostFiles = op.HostFiles()
	st.IsPostponed = op.IsSeparateBackup() && op.IsDecided() && op.Error == "" && op.Parts[0].Snapshot.ID == ""
	awaitsNode := op.Kind == volumes.Restore && op.Phase == volumes.Cleaning // it lists the copy when it is back
	st.SetAside = op.OldData && len(op.Lost) == 0 && (awaitsNode || slices.ContainsFunc(state.CopiesOf(v, op.Stack), op.HasSetAside))
	if op.Phase != volumes.Queued && !op.IsDecided() {
		st.Nodes = op.Nodes()
	}
	for _, node := range op.Workers() {
		r, _ := op.ReportOf(v, node)
		st.Bytes, st.Total, st.Warning = st.Bytes+r.Bytes, st.Total+r.Total, cmp.Or(st.Warning, r.Error)
		st.Waiting = cmp.Or(st.Waiting, r.Waiting)
	}
	if op.Phase == volumes.Queued {
		all := volumes.AllOperations(v)
		position := slices.IndexFunc(all, func(e state.Entry[volumes.Operation]) bool { return e.Value.ID == op.ID })
		if other := workflow.FindBlocker(v, op, all, position); other != nil {
			st.Waiting = fmt.Sprintf("waiting for %s %s, which is %s", other.Kind, other.ID, other.Phase)
		} else if c := op.FindConflict(v); c != nil {
			st.Waiting = fmt.Sprintf("waiting for %s %s", c.Action, c.ID)
		}
	}
	for _, p := range op.Parts {
		if p.Snapshot.ID != "" {
			st.Snapshots = append(st.Snapshots, p.Snapshot.ID)
		}
		st.Kept = strings.Trim(st.Kept+", "+p.Snapshot.Kept, ", ")
		st.RestoredTo = cmp.Or(st.RestoredTo, p.Snapshot.Extracted)
		if op.OldData {
			st.OldPaths = strings.Trim(st.OldPaths+", "+p.Snapshot.OldPaths, ", ")
		}
	}
	return st
}

// currentProblems returns the warning and the error of an operation. A service that was not ready at its end counts only
// until it is, and fails a restore if it is a job that had to run again.
func currentProblems(v *state.View, op *volumes.Operation) (warning, failure string) {
	key, wasUnready := strings.CutSuffix(op.Warning, workflow.UnreadyEnding)
	if !wasUnready {
		return op.Warning, op.Error
	}
	starting, failed := workflow.UnreadyServices(v, op)
	svc, _ := v.Services.Get(key)
	switch hasFailed := slices.Contains(failed, key); {
	case hasFailed && svc.Value.IsUndone && op.Kind == volumes.Restore && op.Error == "":
		return "", "the job " + key + " fails on the restored data, so what awaits it stays stopped; see `gitopsctl job logs " + key + "`"
	case hasFailed || slices.Contains(starting, key):
		return op.Warning, op.Error
	}
	return "", op.Error
}

// Backups returns the backup status of a stack.
func Backups(v *state.View, now plan.Now, stack string) (all []api.VolumeBackup) {
	c := coverage.New(v)
	for _, p := range c.PartsOf(stack) {
		e, _ := volumes.BackupHistories.Get(v, state.ServiceKey(stack, p.Service))
		rejected := volumes.RejectedNodes(v, p.Volumes)
		result := e.Value.CurrentResult(p, rejected)
		isMissing := workflow.IsAbsent(v, p.Policy.Repository, result.Snapshot)
		if isMissing {
			result = api.BackupResult{Error: result.Error}
		}
		next := e.Value.Next(now, e.Value.Tick)
		if v.IsEjected(stack) {
			next = time.Time{}
		}
		pending := c.ExplainPending(stack, p, now.Wall)
		restore := volumes.Operation{Kind: volumes.Restore, Parts: []volumes.Part{p}}
		workflow.KeepHostPaths(v, &restore)
		all = append(all, api.VolumeBackup{
			Stack: stack, Service: p.Service, Replica: p.Replica, Volumes: p.Volumes,
			Repository: p.Policy.Repository, Consistency: p.Policy.Consistency,
			Next: next, BackupResult: result,
			InPlace: p.InPlace, NodeLost: !volumes.IsReachable(v, p.Node), RejectedNodes: rejected, SnapshotMissing: isMissing,
			Incomplete: cmp.Or(pending.String(), explainIncomplete(e.Value, p, result)), IsPending: pending.Problem != "",
			AwaitsConfirmation: p.IsSeparate() && c.AwaitsAnnouncement(stack, p, now.Wall),
			KeepsCopy:          p.InPlace && len(restore.Parts[0].HostPaths) == len(p.Volumes), Default: p.Policy.Default, TooLarge: p.TooLarge,
			Damage: workflow.DamageOf(v, stack, p),
		})
	}
	return all
}

// Metrics reports the result of each service's last backup.
func Metrics(v *state.View, emit api.Emit) {
	c := coverage.New(v)
	for key, e := range volumes.BackupHistories.All(v) {
		stack, service, _ := strings.Cut(key, "/")
		results := e.Value.Results
		if len(results) == 0 {
			results = map[string]api.BackupResult{"": {}}
		}
		m := coverage.MemberOf(v, stack, service)
		if c.HasNothingToSave(m) {
			continue
		}
		damaged := damagedParts(c, m)
		for replica, r := range results {
			isDamaged := slices.ContainsFunc(damaged, func(p volumes.Part) bool { return p.Replica == replica })
			isFailing := 0.0
			if isDamaged || r.VerifyError != "" {
				isFailing = 1
			}
			if policy := m.Spec.Backup; policy != nil && workflow.IsAbsent(v, policy.Repository, r.Snapshot) {
				r = api.BackupResult{Error: r.Error}
			}
			emit(api.MetricBackupSuccess, float64(max(0, r.LastSuccess.Unix())), stack, service, replica)
			emit(api.MetricBackupFailing, float64(min(1, len(r.Error))), stack, service, replica)
			emit(api.MetricBackupSize, float64(r.Bytes), stack, service, replica)
			emit(api.MetricBackupSuspect, float64(min(1, len(r.Suspect))), stack, service, replica)
			emit(api.MetricRetentionFailing, float64(min(1, len(r.RetentionError))), stack, service, replica)
			emit(api.MetricVerifySuccess, float64(max(0, r.LastVerified.Unix())), stack, service, replica)
			emit(api.MetricVerifyFailing, isFailing, stack, service, replica)
		}
	}
}

// Notices lists the backups that failed, are overdue, have no repository or may not restore, and the
// rollbacks that left the newer data.
func Notices(v *state.View, now plan.Now) (notices []api.Notice) {
	c := coverage.New(v)
	for key, e := range volumes.BackupHistories.All(v) {
		stack, service, _ := strings.Cut(key, "/")
		m := coverage.MemberOf(v, stack, service)
		policy := m.Spec.Backup
		if policy == nil {
			continue
		}
		notices = append(notices, slices.Concat(leftOutNotices(c, m), passedByNotices(c, m))...)
		if c.HasNothingToSave(m) {
			continue
		}
		why, unreachable := backupProblem(e.Value, key, now), ""
		for _, replica := range state.Keys(e.Value.Results) {
			if e.Value.Results[replica].IsUnreachable {
				unreachable = repositoryOf(c, m, replica)
			}
		}
		if err := workflow.CheckRepository(v, policy.Repository, stack); err != nil {
			why = state.Reason{ID: catalog.BackupFailed, Message: key + " cannot be backed up: " + err.Error()}
			unreachable = ""
			if _, exists := volumes.Repositories.Get(v, policy.Repository); !exists { // one cause for all its services
				unreachable = policy.Repository
			}
		}
		if why.ID != "" {
			notices = append(notices, api.Notice{Stack: stack, Service: service, Reason: why, Repository: unreachable})
		}
		notices = append(notices, damageNotices(c, m)...)
		notices = append(notices, absentNotice(e.Value, c, m)...)
		notices = append(notices, exposureNotices(c, m)...)
		notices = append(notices, contentNotices(c, m, now.Wall)...)
		notices = append(notices, doubtNotices(e.Value, stack, service)...)
		notices = append(notices, incompleteNotices(e.Value, c, m, now.Wall)...)
		notices = append(notices, firstStopNotice(e.Value, m, now)...)
	}
	for stack, e := range volumes.FailedRollbacks.All(v) {
		if workflow.IsRolledBack(v, &e.Value) {
			message := fmt.Sprintf("the data of %s was not rolled back: %s", stack, e.Value.Error)
			notices = append(notices, api.Notice{
				Stack: stack, Reason: state.Reason{ID: catalog.VolumeRollbackFailed, Message: message}, Severity: api.SeverityError,
				Action: fmt.Sprintf("run `gitopsctl rollback %s --with-data` again, or `gitopsctl unpin %[1]s`", stack),
			})
		}
	}
	for key := range state.FinalSnapshots.All(v) {
		if e, _ := v.Volumes.Get(key); e.Value.Stuck != nil { // the stack may be gone
			notices = append(notices, api.Notice{Reason: *e.Value.Stuck})
		}
	}
	return slices.Concat(BlockedUpdates(v), notices, strandedNotices(v), StuckNotices(v, now), retiredNotices(v),
		failedRestores(v, now), lapseNotices(v, now), waitingNotices(c), stateKeyNotices(v))
}

// BlockedUpdates reports the updates that wait for a snapshot of data on a lost node.
func BlockedUpdates(v *state.View) (notices []api.Notice) {
	for name, stack := range v.Stacks.All() {
		if _, isAwaited := volumes.AwaitedGate(v, stack.Value); !isAwaited {
			continue
		}
		for _, part := range coverage.PartsOf(v, name) {
			if !part.Policy.BeforeUpdate || len(part.Volumes) == 0 || volumes.IsReachable(v, part.Node) {
				continue
			}
			node := volumes.NodeName(v, part.Node)
			vol := part.Volumes[0]
			message := fmt.Sprintf("the update waits for a snapshot of %s, whose node %s is unreachable", vol.Name, node)
			notices = append(notices, api.Notice{
				Stack: name, Service: part.Service, Reason: state.Reason{ID: catalog.BackupFailed, Message: message},
				Action: fmt.Sprintf("bring %s back; if it is lost, run `gitopsctl volume restore %s --node-lost`, "+
					"or give the data up with `gitopsctl volume forget %s --force`", node, name, manifest.ShellWord(volumes.Key(vol))),
			})
		}
	}
	return notices
}

// FailedRestoreTime is how long a failed restore stays a notice, unless another one follows.
const FailedRestoreTime = time.Hour

// failedRestores tells those who did not wait for a restore that the healthy stack does not have the snapshot's data.
func failedRestores(v *state.View, now plan.Now) (notices []api.Notice) {
	seen := map[string]bool{}
	for _, e := range slices.Backward(volumes.AllOperations(v)) {
		op := &e.Value
		if op.Kind != volumes.Restore || op.Undoes != "" || seen[op.Stack] {
			continue
		}
		seen[op.Stack] = true
		isRecent := now.Log.Sub(op.Since) < FailedRestoreTime && v.Stacks.Ref(op.Stack) != nil
		if op.Phase == volumes.Done && op.Error != "" && op.Rollback == nil && isRecent {
			why := state.Reason{ID: api.ReasonRestoreFailed, Message: "the " + op.Summary(v) + " failed: " + op.Error}
			notices = append(notices, api.Notice{Stack: op.Stack, Reason: why, Action: "fix the cause, then restore again"})
		}
	}
	return notices
}

// doubtNotices describes what is wrong with backups that succeeded.
func doubtNotices(h volumes.BackupHistory, stack, service string) (all []api.Notice) {
	key := state.ServiceKey(stack, service)
	for _, replica := range state.Keys(h.Results) {
		add := func(id, format, cause, action string) {
			if cause != "" {
				why := state.Reason{ID: id, Message: fmt.Sprintf(format, strings.TrimSpace(key+" "+replica), cause)}
				all = append(all, api.Notice{Stack: stack, Service: service, Reason: why, Action: action})
			}
		}
		r := h.Results[replica]
		add(catalog.BackupVerifyFailed, "the rehearsed restore of %s failed: %s", r.VerifyError,
			"fix the cause, then run `gitopsctl volume verify "+key+" --restore`")
		add(catalog.BackupSuspect, "the last backup of %s may be unusable: %s", r.Suspect, "")
		add(catalog.BackupRetentionFailed, "old snapshots of %s were not deleted: %s", r.RetentionError, "the next backup tries again")
	}
	return all
}

// backupProblem describes a failed backup, or two ticks without a successful one.
func backupProblem(h volumes.BackupHistory, key string, now plan.Now) state.Reason {
	times := []time.Time{h.Since}
	for _, replica := range state.Keys(h.Results) {
		r := h.Results[replica]
		if r.Error != "" {
			subject := strings.TrimSpace(key + " " + replica)
			stack, _, _ := strings.Cut(key, "/")
			why := state.Reason{ID: catalog.BackupFailed, Message: fmt.Sprintf("the last backup of %s failed: %s", subject, r.Error)}
			return why.Advise("once the cause is gone, run `gitopsctl volume backup %s`", stack)
		}
		times = append(times, r.LastSuccess)
	}
	last := slices.MaxFunc(times, time.Time.Compare)
	if due := h.Next(now, h.Next(now, last)); !due.IsZero() && now.Wall.After(due) {
		return state.Reason{
			ID:      catalog.BackupOverdue,
			Message: fmt.Sprintf("%s has not been backed up since %s", key, last.UTC().Format(time.RFC3339)),
		}
	}
	return state.Reason{}
}
