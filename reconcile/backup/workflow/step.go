package workflow

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	phaseTimeout = 24 * time.Hour
	stopTimeout  = time.Hour
	startTimeout = 5 * time.Minute
	// Beyond keepFinished per stack, a finished operation is kept only until its client has seen it.
	keepFinished = 10
	minKeep      = 5 * time.Minute
	maxKeep      = 24 * time.Hour
	// eventOffset separates the keys of these events from those of plans and nodes.
	eventOffset = 7000
)

// planner is the state of one call of Step.
type planner struct {
	v        *state.View
	now      plan.Now
	self     string
	all      []state.Entry[volumes.Operation]
	items    []state.Item
	wake     time.Time
	coverage *coverage.Index
}

// Step returns the next changes, and the log time at which to call it again if nothing changes.
// leader is the ID of the calling node, and stacks lists those with backup policies. No other
// decision may be proposed between taking the view and proposing the items.
func Step(v *state.View, now plan.Now, leader string, stacks []string) (items []state.Item, wake time.Time) {
	p := planner{v: v, now: now, self: leader, all: volumes.AllOperations(v), coverage: coverage.New(v)}
	for i, e := range p.all {
		if e.Value.Phase != volumes.Done {
			p.advance(e, i)
		} else if op := e.Value; op.CanRetire(v) {
			op.Phase, op.Since = volumes.Retiring, now.Log
			p.items = append(p.items, state.Item{volumes.Operations.Put(op.ID, e.Version, op)})
		}
	}
	for _, stack := range stacks {
		p.startScheduled(stack)
		p.repeatMissed(stack)
		p.startRehearsals(stack)
		p.startBeforeUpdate(stack)
		p.inheritResults(stack)
	}
	p.startFinalSnapshots()
	p.startUndos()
	p.followCopies()
	p.collectOperations()
	p.collectRecords()
	p.trackLapses()
	p.collectHistories()
	p.followDamages()
	p.collectStagedValues()
	return p.items, p.wake
}

// hasPassed reports whether a log time has come, and otherwise schedules a wakeup for it.
func (p *planner) hasPassed(at time.Time) bool {
	if !p.now.Log.Before(at) {
		return true
	}
	p.wake = plan.Earlier(p.wake, at)
	return false
}

// advance moves an operation to its next phase if it can, and keeps its holds up to date.
func (p *planner) advance(e state.Entry[volumes.Operation], position int) {
	op := e.Value
	op.Parts = slices.Clone(op.Parts)
	if op.Phase == volumes.Queued && op.Kind != volumes.Move && len(op.Lost) == 0 {
		coverage.FollowVolumes(p.v, op.Parts)
	}
	item, reassigned := p.reassignStateBackup(&op)
	if reports, isRequeued := p.requeueIfDisturbed(&op); isRequeued {
		item, reassigned = reports, true
	}
	yielded := p.yield(&op) || endIfAbandoned(&op)
	failure := p.findFailure(&op)
	if failure == "" && !reassigned && !yielded && p.isPhaseComplete(&op, position) {
		item, failure = p.completePhase(&op)
	}
	if failure != "" {
		failOperation(&op, failure)
	}
	if op.IsDecided() && !e.Value.IsDecided() {
		item = append(item, p.recordOutcome(&op)...)
	}
	if op.Phase != e.Value.Phase || reassigned {
		op.Since = p.now.Log
	}
	if op.IsSeparateBackup() && op.Phase == volumes.Stopping { // those after it in this step must wait
		p.all[position].Value = op
	}
	if item = append(item, syncHolds(p.v, &op)...); len(item) > 0 || op.Phase != e.Value.Phase || reassigned {
		p.items = append(p.items, append(item, volumes.Operations.Put(op.ID, e.Version, op)))
	}
}

func failOperation(op *volumes.Operation, cause string) {
	op.Error = cause
	if op.Phase == volumes.Loading && op.Rollback != nil {
		op.Error += "; the stack stays pinned to " + op.Rollback.Revision.String() + ", with the newer data"
	}
	hasNoWayBack := func(p volumes.Part) bool { return p.InPlace && len(p.HostPaths) == 0 }
	if op.Phase == volumes.Loading && slices.ContainsFunc(op.Parts, hasNoWayBack) {
		op.Error += "; the data on the host path may be partly restored"
	}
	switch op.Phase {
	case volumes.Queued:
		op.Phase = volumes.Done
	case volumes.Swapping, volumes.RollingBack, volumes.Loading:
		op.Phase = volumes.Aborting
	default:
		op.Phase = volumes.Cleaning
	}
}

// findFailure returns why an undecided operation cannot succeed, or "".
func (p *planner) findFailure(op *volumes.Operation) string {
	switch {
	case op.IsDecided() || op.Error != "":
		return ""
	case op.Abort != "" || op.Phase == volumes.RollingBack: // the rollback may be committed at any moment
		return op.Abort
	}
	for _, node := range op.Nodes() {
		if !volumes.IsReachable(p.v, node) && p.awaitsUndoNode(op) {
			continue
		}
		mayRepeat := op.Kind == volumes.Backup && p.v.Format >= state.LargeDataFormat
		if !volumes.IsReachable(p.v, node) {
			op.WasCutOff = mayRepeat
			return "node " + volumes.NodeName(p.v, node) + " is unreachable" + recoveryHint(op)
		}
		if r, _ := op.ReportOf(p.v, node); r.Error != "" {
			op.IsUnreachable = r.IsUnreachable
			op.WasCutOff = mayRepeat && r.Error == AgentRestarted && !op.IsRepeat // the backup may be what ends the agent
			return "on " + volumes.NodeName(p.v, node) + ": " + r.Error + emptyVolumeHint(p.v, op)
		}
	}
	var vols []state.Volume
	for _, part := range op.Parts {
		if !part.IsShared {
			vols = append(vols, part.Volumes...)
		}
	}
	if op.AwaitsTakeover() {
		if vols = op.Lost; volumes.IsReachable(p.v, vols[0].Node) {
			return "node " + volumes.NodeName(p.v, vols[0].Node) + " is back, and its data is newer than the snapshot"
		}
	}
	for _, vol := range vols {
		if e, ok := p.v.Volumes.Get(volumes.Key(vol)); !ok || (e.Value.Removing != nil && op.Trigger != volumes.Prune) {
			return "volume " + vol.Name + " is no longer on " + volumes.NodeName(p.v, vol.Node)
		}
	}
	return cmp.Or(checkLoadable(p.v, op), p.checkUndo(op), p.checkStillCovered(op), p.checkDeadlines(op))
}

func (p *planner) checkDeadlines(op *volumes.Operation) string {
	isBeforeStop := op.Phase == volumes.Queued || op.Phase == volumes.Preparing
	if isBeforeStop && slices.ContainsFunc(op.Parts, volumes.Part.IsSeparate) {
		return "" // a terabyte may take days, and its node ends a transfer that fails
	}
	limit := phaseTimeout
	if op.Phase == volumes.Stopping {
		limit = stopTimeout
	}
	if p.hasPassed(plan.Later(op.Since, p.now.Resumed).Add(limit)) {
		return fmt.Sprintf("phase %s timed out after %s", op.Phase, limit)
	}
	for _, part := range op.Parts {
		limit := cmp.Or(part.Policy.MaxDowntime.Std(), stopTimeout)
		isHeld := op.Stops(part) && !op.HeldAt.IsZero() && op.Phase != volumes.Uploading
		if isHeld && op.Kind == volumes.Backup && p.hasPassed(plan.Later(op.HeldAt, p.now.Resumed).Add(limit)) {
			return fmt.Sprintf("the service was stopped for %s; raise backup.maxDowntime", limit)
		}
	}
	return ""
}

func (p *planner) isPhaseComplete(op *volumes.Operation, position int) bool {
	switch op.Phase {
	case volumes.Queued:
		return FindBlocker(p.v, op, p.all, position) == nil && op.FindConflict(p.v) == nil
	case volumes.Preparing:
		if len(op.PendingNodes(p.v)) > 0 {
			return false
		}
		if op.IsSeparateBackup() {
			return p.mayEndUpload(op)
		}
		return op.Trigger != volumes.Scheduled || !wouldInterruptJob(p.v, op) // one may have started since it was queued
	case volumes.Stopping:
		return len(syncHolds(p.v, op)) == 0 && len(RunningTasks(p.v, op)) == 0
	case volumes.Aborting:
		return len(runningUsers(p.v, op)) == 0 && !op.IsBeingRecovered(p.v)
	case volumes.Reverting:
		return len(op.PendingNodes(p.v)) == 0 && !op.IsBeingRecovered(p.v)
	case volumes.RollingBack:
		return IsRolledBack(p.v, op) && (isRetargeted(p.v, op.Stack) || p.hasPassed(op.Since.Add(startTimeout)))
	case volumes.Starting:
		starting, _ := UnreadyServices(p.v, op)
		return len(starting) == 0 || p.hasPassed(op.Since.Add(startTimeout))
	default:
		return len(op.PendingNodes(p.v)) == 0
	}
}

// FindBlocker returns an operation that a queued one waits for, or nil. position is its index in all.
func FindBlocker(v *state.View, op *volumes.Operation, all []state.Entry[volumes.Operation], position int) *volumes.Operation {
	for i := range all {
		// Concurrent requests can commit out of order, so a later operation may have started.
		other := &all[i].Value
		isAhead := i < position || other.Phase != volumes.Queued
		isOutsideQueue := other.IsSeparateBackup() && (other.Phase == volumes.Queued || other.IsUploadingLive())
		switch {
		case i == position:
		case isOutsideQueue:
			if op.IsSeparateBackup() && precedesUpload(v, other, op, isAhead) {
				return other
			}
		case isAhead && waitsFor(v, op, other), op.IsSeparateBackup() && isPruning(other, op):
			return other
		}
	}
	return nil
}

// isPruning reports whether the retention of another operation locks the repository of a backup.
func isPruning(other, op *volumes.Operation) bool {
	return other.IsApplyingRetention() && other.Parts[0].Policy.Repository == op.Parts[0].Policy.Repository
}

// waitsFor reports whether an earlier operation must end first. Those of one stack run in order, and
// a node runs one scheduled backup per repository.
func waitsFor(v *state.View, op *volumes.Operation, earlier *volumes.Operation) bool {
	if earlier.Unretired && earlier.IsDecided() && volumes.IsReachable(v, earlier.LostNode()) &&
		volumes.SharesCopy(op.Copies(), earlier.Lost) {
		return true // it would take that data for its own old data
	}
	if earlier.Phase == volumes.Done || earlier.Phase == volumes.Discarding || earlier.Phase == volumes.Retiring {
		return false
	}
	if len(earlier.StrandedOn(v)) > 0 {
		return volumes.SharesCopy(op.Volumes(), earlier.Volumes())
	}
	isOwnNode := func(node string) bool { return slices.Contains(op.Nodes(), node) }
	related := op.Stack == earlier.Stack || slices.ContainsFunc(op.Volumes(), func(vol state.Volume) bool {
		return slices.ContainsFunc(earlier.Volumes(), func(other state.Volume) bool { return volumes.Overlaps(vol, other) })
	})
	if !related {
		if op.IsRoutine() && earlier.IsRoutine() { // it may need the stack that the earlier one stops
			return !earlier.IsFinished(v)
		}
		bothScheduled := op.Trigger == volumes.Scheduled && earlier.Trigger == volumes.Scheduled && earlier.Phase != volumes.Starting
		sameRepository := op.Parts[0].Policy.Repository == earlier.Parts[0].Policy.Repository
		return bothScheduled && sameRepository && slices.ContainsFunc(earlier.Nodes(), isOwnNode)
	}
	switch earlier.Phase {
	case volumes.Cleaning:
		return !earlier.IsFinished(v) || slices.ContainsFunc(earlier.PendingNodes(v), isOwnNode)
	case volumes.Starting: // replicas stop one at a time
		return op.Kind == volumes.Backup && op.Trigger != volumes.Update
	default:
		return true
	}
}

// completePhase takes the results of the current phase and enters the next one, unless it returns a
// failure.
func (p *planner) completePhase(op *volumes.Operation) (item state.Item, failure string) {
	warning := collectReports(p.v, op)
	op.Warning = cmp.Or(warning, op.Warning)
	switch op.Phase {
	case volumes.Queued:
		failure = p.admit(op)
	case volumes.Measuring:
		item = p.applySizes(op)
	case volumes.Preparing:
		if op.IsSeparateBackup() {
			item = p.endUpload(op)
		}
	case volumes.Syncing:
		item, failure = commitMove(p.v, op)
	case volumes.Swapping:
		item, failure = takeOver(p.v, op)
		item = append(item, forgetFailures(p.v, op)...)
	case volumes.Reverting:
		item = undoTakeover(p.v, op)
	case volumes.Cleaning:
		item = p.recordRetention(op, warning)
	case volumes.RollingBack:
		item = rerunJobs(p.v, op.Stack, p.now.Log)
	case volumes.Starting:
		op.Downtime = measureDowntime(p.v, op)
		if starting, failed := UnreadyServices(p.v, op); len(starting)+len(failed) > 0 {
			op.Warning = append(failed, starting...)[0] + UnreadyEnding
		}
	case volumes.Retiring:
		noteRetired(p.v, op, warning)
	case volumes.Discarding:
		op.OldData, op.Warning = warning != "", warning
		item = deleteReports(p.v, op) // so that the phase can be repeated
	default:
	}
	next := nextPhase(op)
	if failure == "" && next == volumes.Measuring && op.IsSeparateBackup() && !p.needsMeasuring(op) {
		next = volumes.Preparing
		item = p.beginUpload(op)
	}
	if failure == "" && next == volumes.Stopping {
		failure = p.beginStop(op)
	}
	if failure == "" {
		op.Phase = next
	}
	return item, failure
}

// collectReports copies the snapshots from the reports, and returns an error that one of them has.
func collectReports(v *state.View, op *volumes.Operation) (warning string) {
	for _, node := range op.Workers() {
		r, _ := op.ReportOf(v, node)
		if r.Error != "" {
			warning = fmt.Sprintf("%s failed on %s: %s", op.Phase, volumes.NodeName(v, node), r.Error)
		}
		for i := range op.Parts {
			if s, ok := r.Snapshots[i]; ok && op.Parts[i].Node == node {
				op.Parts[i].Snapshot = s
			}
		}
	}
	return warning
}

// admit checks the repositories, and adapts the backups that must not block a revision.
func (p *planner) admit(op *volumes.Operation) string {
	if op.Kind == volumes.Move {
		return ""
	}
	for i := range op.Parts {
		part := &op.Parts[i]
		if part.Copy != "" {
			continue
		}
		p.coverage.FollowPolicy(op, part)
		if why := p.coverage.CheckAccess(op, *part); why != "" {
			return why
		}
		if err := CheckRepository(p.v, part.Policy.Repository, op.Stack); err != nil && !op.Foreign {
			return err.Error()
		}
		cannotDump := part.Policy.Consistency == manifest.ConsistencyDump && part.ReadyTask(p.v, op.Stack) == nil
		key, spec := state.ServiceKey(op.Stack, part.Service), coverage.MemberOf(p.v, op.Stack, part.Service).Spec
		mayUseFiles := op.Trigger == volumes.Update || (op.Kind == volumes.Backup && isScaledAway(p.v, key, spec, *part))
		if op.Rehearse && op.Trigger == volumes.Scheduled { // a backup may have finished since it was queued
			part.Snapshot.ID = cmp.Or(LastResult(p.v, op.Stack, *part).Snapshot, part.Snapshot.ID)
		}
		if op.Kind == volumes.Backup { // a task that is stopped for the backup no longer reports it
			part.FormerPath = findFormerPath(p.v, op.Stack, *part)
		}
		if op.Trigger == volumes.Prune || (mayUseFiles && cannotDump && !part.InPlace) {
			part.Policy.Consistency = manifest.ConsistencyStopped
		}
		coverage.AddGaps(p.v, op, part)
		part.Unstopped = coverage.UnstoppedWriters(p.v, op, *part)
	}
	if unlisted := unlistedService(p.v, RunningTasks(p.v, op)); unlisted != "" && op.Trigger == volumes.Update {
		op.Warning = "the snapshot was taken live, because " + unlisted +
			" is no longer in Git and could not start again"
		for i := range op.Parts {
			if op.Stops(op.Parts[i]) {
				op.Parts[i].Policy.Consistency = manifest.ConsistencyLive
			}
		}
	}
	if op.Rollback != nil {
		op.Warning = describeLeftByRollback(p.v, op)
	}
	op.Cold = len(RunningTasks(p.v, op)) == 0 && !op.IsSeparateBackup()
	return ""
}

// beginStop returns a failure instead of stopping tasks that could not start again.
func (p *planner) beginStop(op *volumes.Operation) string {
	if why := checkStop(p.v, op, p.now); why != "" {
		return why
	}
	op.HeldAt, op.Warning = p.now.Log, cmp.Or(exposedLoad(p.v, op), op.Warning)
	for _, t := range RunningTasks(p.v, op) {
		if !slices.Contains(op.Stopped, t.Key()) {
			op.Stopped = append(op.Stopped, t.Key())
		}
	}
	for _, vol := range op.Lost {
		for _, key := range coverage.UsersOf(p.v, vol) {
			if !slices.Contains(op.Stopped, key) {
				op.Stopped = append(op.Stopped, key)
			}
		}
	}
	return ""
}

// recordOutcome returns the event and the other effects of a decided operation.
func (p *planner) recordOutcome(op *volumes.Operation) (item state.Item) {
	why := state.Reason{ID: volumes.ReasonOperationSucceeded, Message: op.Summary(p.v) + " succeeded"}
	if op.Error != "" {
		why = state.Reason{ID: volumes.ReasonOperationFailed, Message: op.Summary(p.v) + " failed: " + op.Error}
	}
	if paused := op.Parts[0].Snapshot.Paused; paused != "" && op.Error == "" {
		why.Message = op.Summary(p.v) + " was paused, because " + paused
	}
	replaces := slices.ContainsFunc(op.Parts, func(p volumes.Part) bool { return !p.Snapshot.ReplacesNothing })
	op.OldData = op.Error == "" && (op.Kind == volumes.Restore || op.Kind == volumes.Move) && replaces
	if op.IsAbandoned {
		op.Warning = "the previous data was not put back; see `gitopsctl volume copies " + op.Stack + "`"
	}
	op.Unretired = op.Error == "" && len(op.Lost) > 0
	for _, part := range op.Parts {
		if op.Error == "" {
			op.Warning = cmp.Or(op.Warning, part.Snapshot.Suspect)
		}
		if op.Error == "" && op.Kind == volumes.Backup {
			op.Warning = strings.Trim(op.Warning+"; "+describeOmissions(p.v, op.Stack, part), "; ")
		}
	}
	switch {
	case op.Kind == volumes.Backup:
		item = p.recordBackup(op)
	case op.Kind == volumes.Restore:
		item = slices.Concat(p.recordRollback(op), recordUndo(p.v, op), renewIdentities(p.v, op), p.repeatJobs(op),
			p.repeatPreStart(op))
	case op.Rehearse:
		item = append(p.recordRehearsal(op), recordDamage(p.v, op)...)
	case op.Kind == volumes.Verify:
		item = recordDamage(p.v, op)
	}
	isRepeated := op.Undoes != "" && strings.HasSuffix(op.Error, RefusalNeedsDatabases) // with them
	if isRepeated || op.IsOnlyProof() {
		return item
	}
	event := state.Event{Time: p.now.Wall.UTC(), Kind: "volume", Stack: op.Stack, Reason: why}
	return append(item, state.Set(state.EventKey(p.now.Log, eventOffset+len(p.items)), event))
}

func deleteReports(v *state.View, op *volumes.Operation) (item state.Item) {
	for _, node := range op.WithLostNode() {
		if e, _ := volumes.OperationReports.OnNode(node).Get(v, op.ID); e.Version > 0 {
			item = append(item, volumes.OperationReports.OnNode(node).Delete(op.ID, e.Version))
		}
	}
	return item
}

// collectOperations deletes old operations, except those that keep replaced data.
func (p *planner) collectOperations() {
	finished := map[string]int{}
	for _, e := range slices.Backward(p.all) {
		op, keep := &e.Value, maxKeep
		if op.Phase != volumes.Done || op.OldData || op.Unretired && p.v.Nodes.Ref(op.LostNode()) != nil {
			continue
		}
		if finished[op.Stack]++; finished[op.Stack] > keepFinished {
			keep = minKeep
		}
		if p.hasPassed(op.Since.Add(keep)) {
			p.items = append(p.items, append(deleteReports(p.v, op), volumes.Operations.Delete(op.ID, e.Version)))
		}
	}
}
