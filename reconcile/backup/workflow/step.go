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
	all      []state.Entry[Operation]
	items    []state.Item
	wake     time.Time
	coverage *coverage
}

// Step returns the next changes, and the log time at which to call it again if nothing changes.
// leader is the ID of the calling node, and stacks lists those with backup policies. No other
// decision may be proposed between taking the view and proposing the items.
func Step(v *state.View, now plan.Now, leader string, stacks []string) (items []state.Item, wake time.Time) {
	p := planner{v: v, now: now, self: leader, all: All(v), coverage: &coverage{v: v}}
	for i, e := range p.all {
		if e.Value.Phase != Done {
			p.advance(e, i)
		} else if op := e.Value; op.canRetire(v) {
			op.Phase, op.Since = Retiring, now.Log
			p.items = append(p.items, state.Item{Operations.Put(op.ID, e.Version, op)})
		}
	}
	for _, stack := range stacks {
		p.startScheduled(stack)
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
func (p *planner) advance(e state.Entry[Operation], position int) {
	op := e.Value
	op.Parts = slices.Clone(op.Parts)
	if op.Phase == Queued && op.Kind != Move && len(op.Lost) == 0 {
		relocate(p.v, op.Parts)
	}
	item, reassigned := p.reassignStateBackup(&op)
	yielded := p.yield(&op) || op.endIfAbandoned()
	failure := p.findFailure(&op)
	if failure == "" && !reassigned && !yielded && p.isPhaseComplete(&op, position) {
		item, failure = p.completePhase(&op)
	}
	if failure != "" {
		op.fail(failure)
	}
	if op.IsDecided() && !e.Value.IsDecided() {
		item = append(item, p.recordOutcome(&op)...)
	}
	if op.Phase != e.Value.Phase || reassigned {
		op.Since = p.now.Log
	}
	if item = append(item, syncHolds(p.v, &op)...); len(item) > 0 || op.Phase != e.Value.Phase || reassigned {
		p.items = append(p.items, append(item, Operations.Put(op.ID, e.Version, op)))
	}
}

func (op *Operation) fail(cause string) {
	op.Error = cause
	if op.Phase == Loading && op.Rollback != nil {
		op.Error += "; the stack stays pinned to " + op.Rollback.Revision.String() + ", with the newer data"
	}
	if op.Phase == Loading && slices.ContainsFunc(op.Parts, func(p Part) bool { return p.InPlace }) {
		op.Error += "; the data on the host path may be partly restored"
	}
	switch op.Phase {
	case Queued:
		op.Phase = Done
	case Swapping, RollingBack, Loading:
		op.Phase = Aborting
	default:
		op.Phase = Cleaning
	}
}

// findFailure returns why an undecided operation cannot succeed, or "".
func (p *planner) findFailure(op *Operation) string {
	switch {
	case op.IsDecided() || op.Error != "":
		return ""
	case op.Abort != "" || op.Phase == RollingBack: // the rollback may be committed at any moment
		return op.Abort
	}
	for _, node := range op.Nodes() {
		if !IsReachable(p.v, node) {
			return "node " + nodeName(p.v, node) + " is unreachable" + op.recoveryHint()
		}
		if r, _ := op.ReportOf(p.v, node); r.Error != "" {
			op.IsUnreachable = r.IsUnreachable
			return "on " + nodeName(p.v, node) + ": " + r.Error + op.emptyVolumeHint(p.v)
		}
	}
	volumes := op.volumes()
	if op.awaitsTakeover() {
		if volumes = op.Lost; IsReachable(p.v, volumes[0].Node) {
			return "node " + nodeName(p.v, volumes[0].Node) + " is back, and its data is newer than the snapshot"
		}
	}
	for _, vol := range volumes {
		if e, ok := p.v.Volumes.Get(Key(vol)); !ok || (e.Value.Removing != nil && op.Trigger != Prune) {
			return "volume " + vol.Name + " is no longer on " + nodeName(p.v, vol.Node)
		}
	}
	return cmp.Or(checkLoadable(p.v, op), p.checkUndo(op), p.checkDeadlines(op))
}

func (p *planner) checkDeadlines(op *Operation) string {
	limit := phaseTimeout
	if op.Phase == Stopping {
		limit = stopTimeout
	}
	if p.hasPassed(plan.Later(op.Since, p.now.Resumed).Add(limit)) {
		return fmt.Sprintf("phase %s timed out after %s", op.Phase, limit)
	}
	for _, part := range op.Parts {
		limit := cmp.Or(part.Policy.MaxDowntime.Std(), stopTimeout)
		isHeld := op.stops(part) && !op.HeldAt.IsZero() && op.Phase != Uploading
		if isHeld && op.Kind == Backup && p.hasPassed(plan.Later(op.HeldAt, p.now.Resumed).Add(limit)) {
			return fmt.Sprintf("the service was stopped for %s; raise backup.maxDowntime", limit)
		}
	}
	return ""
}

func (p *planner) isPhaseComplete(op *Operation, position int) bool {
	switch op.Phase {
	case Queued:
		return op.blocker(p.v, p.all, position) == nil && op.conflict(p.v) == nil
	case Preparing: // a job may have started since the backup was queued
		return len(op.pending(p.v)) == 0 && (op.Trigger != Scheduled || !wouldInterruptJob(p.v, op))
	case Stopping:
		return len(syncHolds(p.v, op)) == 0 && len(runningTasks(p.v, op)) == 0
	case Aborting:
		return len(runningUsers(p.v, op)) == 0 && !op.isBeingRecovered(p.v)
	case Reverting:
		return len(op.pending(p.v)) == 0 && !op.isBeingRecovered(p.v)
	case RollingBack:
		return op.IsRolledBack(p.v) && (isRetargeted(p.v, op.Stack) || p.hasPassed(op.Since.Add(startTimeout)))
	case Starting:
		starting, _ := unreadyServices(p.v, op)
		return len(starting) == 0 || p.hasPassed(op.Since.Add(startTimeout))
	default:
		return len(op.pending(p.v)) == 0
	}
}

// blocker returns an operation that a queued one waits for, or nil. position is its index in all.
func (op *Operation) blocker(v *state.View, all []state.Entry[Operation], position int) *Operation {
	for i := range all {
		// Concurrent requests can commit out of order, so a later operation may have started.
		other := &all[i].Value
		if isAhead := i < position || other.Phase != Queued; isAhead && op.waitsFor(v, other) {
			return other
		}
	}
	return nil
}

// waitsFor reports whether an earlier operation must end first. Those of one stack run in order, and
// a node runs one scheduled backup per repository.
func (op *Operation) waitsFor(v *state.View, earlier *Operation) bool {
	if earlier.Unretired && earlier.IsDecided() && IsReachable(v, earlier.lostNode()) &&
		volumes.SharesCopy(op.copies(), earlier.Lost) {
		return true // it would take that data for its own old data
	}
	if earlier.Phase == Done || earlier.Phase == Discarding || earlier.Phase == Retiring {
		return false
	}
	if len(earlier.strandedOn(v)) > 0 {
		return volumes.SharesCopy(op.volumes(), earlier.volumes())
	}
	isOwnNode := func(node string) bool { return slices.Contains(op.Nodes(), node) }
	related := op.Stack == earlier.Stack || slices.ContainsFunc(op.volumes(), func(vol state.Volume) bool {
		return slices.ContainsFunc(earlier.volumes(), func(other state.Volume) bool { return overlaps(vol, other) })
	})
	if !related {
		if op.isRoutine() && earlier.isRoutine() { // it may need the stack that the earlier one stops
			return !earlier.isFinished(v)
		}
		bothScheduled := op.Trigger == Scheduled && earlier.Trigger == Scheduled && earlier.Phase != Starting
		sameRepository := op.Parts[0].Policy.Repository == earlier.Parts[0].Policy.Repository
		return bothScheduled && sameRepository && slices.ContainsFunc(earlier.Nodes(), isOwnNode)
	}
	switch earlier.Phase {
	case Cleaning:
		return !earlier.isFinished(v) || slices.ContainsFunc(earlier.pending(v), isOwnNode)
	case Starting: // replicas stop one at a time
		return op.Kind == Backup && op.Trigger != Update
	default:
		return true
	}
}

// isRoutine reports whether an operation is a backup with the default policy that no deployment waits for. A cluster
// runs one of those at a time.
func (op *Operation) isRoutine() bool {
	return op.Kind == Backup && op.Parts[0].Policy.Default && (op.Trigger == Scheduled || op.Trigger == Manual)
}

// isFinished reports whether nothing is left to do, except on unreachable nodes.
func (op *Operation) isFinished(v *state.View) bool {
	pending := op.pending(v)
	canContinue := len(pending) == 0 || slices.ContainsFunc(pending, func(n string) bool { return IsReachable(v, n) })
	return op.Phase == Done || (op.Phase == Cleaning && !canContinue) || len(op.strandedOn(v)) > 0
}

// completePhase takes the results of the current phase and enters the next one, unless it returns a
// failure.
func (p *planner) completePhase(op *Operation) (item state.Item, failure string) {
	warning := op.collectReports(p.v)
	op.Warning = cmp.Or(warning, op.Warning)
	switch op.Phase {
	case Queued:
		failure = p.admit(op)
	case Measuring:
		item = applySizes(p.v, op)
	case Syncing:
		item, failure = commitMove(p.v, op)
	case Swapping:
		item, failure = takeOver(p.v, op)
		item = append(item, forgetFailures(p.v, op)...)
	case Reverting:
		item = undoTakeover(p.v, op)
	case Cleaning:
		item = p.recordRetention(op, warning)
	case RollingBack:
		item = rerunJobs(p.v, op.Stack, p.now.Log)
	case Starting:
		op.Downtime = measureDowntime(p.v, op)
		if starting, failed := unreadyServices(p.v, op); len(starting)+len(failed) > 0 {
			op.Warning = append(failed, starting...)[0] + unreadyEnding
		}
	case Retiring:
		op.noteRetired(p.v, warning)
	case Discarding:
		op.OldData, op.Warning = warning != "", warning
		item = deleteReports(p.v, op) // so that the phase can be repeated
	default:
	}
	next := op.nextPhase()
	if failure == "" && next == Stopping {
		failure = p.beginStop(op)
	}
	if failure == "" {
		op.Phase = next
	}
	return item, failure
}

// collectReports copies the snapshots from the reports, and returns an error that one of them has.
func (op *Operation) collectReports(v *state.View) (warning string) {
	for _, node := range op.Workers() {
		r, _ := op.ReportOf(v, node)
		if r.Error != "" {
			warning = fmt.Sprintf("%s failed on %s: %s", op.Phase, nodeName(v, node), r.Error)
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
func (p *planner) admit(op *Operation) string {
	if op.Kind == Move {
		return ""
	}
	for i := range op.Parts {
		part := &op.Parts[i]
		if part.Copy != "" {
			continue
		}
		p.coverage.followPolicy(op, part)
		if why := p.coverage.checkAccess(op, *part); why != "" {
			return why
		}
		if err := CheckRepository(p.v, part.Policy.Repository, op.Stack); err != nil && !op.Foreign {
			return err.Error()
		}
		cannotDump := part.Policy.Consistency == manifest.ConsistencyDump && part.ReadyTask(p.v, op.Stack) == nil
		key, spec := state.ServiceKey(op.Stack, part.Service), memberOf(p.v, op.Stack, part.Service).spec
		mayUseFiles := op.Trigger == Update || (op.Kind == Backup && isScaledAway(p.v, key, spec, *part))
		if op.Rehearse && op.Trigger == Scheduled { // a backup may have finished since it was queued
			part.Snapshot.ID = cmp.Or(lastResult(p.v, op.Stack, *part).Snapshot, part.Snapshot.ID)
		}
		if op.Kind == Backup { // a task that is stopped for the backup no longer reports it
			part.FormerPath = findFormerPath(p.v, op.Stack, *part)
		}
		if op.Trigger == Prune || (mayUseFiles && cannotDump && !part.InPlace) {
			part.Policy.Consistency = manifest.ConsistencyStopped
		}
		addGaps(p.v, op, part)
		part.Unstopped = unstoppedWriters(p.v, op, *part)
	}
	if unlisted := unlistedService(p.v, runningTasks(p.v, op)); unlisted != "" && op.Trigger == Update {
		op.Warning = "the snapshot was taken live, because " + unlisted +
			" is no longer in Git and could not start again"
		for i := range op.Parts {
			if op.stops(op.Parts[i]) {
				op.Parts[i].Policy.Consistency = manifest.ConsistencyLive
			}
		}
	}
	if op.Rollback != nil {
		op.Warning = describeLeftByRollback(p.v, op)
	}
	op.Cold = len(runningTasks(p.v, op)) == 0
	return ""
}

// beginStop returns a failure instead of stopping tasks that could not start again.
func (p *planner) beginStop(op *Operation) string {
	if why := checkStop(p.v, op, p.now); why != "" {
		return why
	}
	op.HeldAt, op.Warning = p.now.Log, cmp.Or(exposedLoad(p.v, op), op.Warning)
	for _, t := range runningTasks(p.v, op) {
		if !slices.Contains(op.Stopped, t.Key()) {
			op.Stopped = append(op.Stopped, t.Key())
		}
	}
	for _, vol := range op.Lost {
		for _, key := range usersOf(p.v, vol) {
			if !slices.Contains(op.Stopped, key) {
				op.Stopped = append(op.Stopped, key)
			}
		}
	}
	return ""
}

// recordOutcome returns the event and the other effects of a decided operation.
func (p *planner) recordOutcome(op *Operation) (item state.Item) {
	why := state.Reason{ID: ReasonSucceeded, Message: op.Summary(p.v) + " succeeded"}
	if op.Error != "" {
		why = state.Reason{ID: ReasonFailed, Message: op.Summary(p.v) + " failed: " + op.Error}
	}
	replaces := slices.ContainsFunc(op.Parts, func(p Part) bool { return !p.Snapshot.ReplacesNothing })
	op.OldData = op.Error == "" && (op.Kind == Restore || op.Kind == Move) && replaces
	if op.IsAbandoned {
		op.Warning = "the previous data was not put back; see `gitopsctl volume copies " + op.Stack + "`"
	}
	op.Unretired = op.Error == "" && len(op.Lost) > 0
	for _, part := range op.Parts {
		if op.Error == "" {
			op.Warning = cmp.Or(op.Warning, part.Snapshot.Suspect)
		}
		if op.Error == "" && op.Kind == Backup {
			op.Warning = strings.Trim(op.Warning+"; "+describeOmissions(p.v, op.Stack, part), "; ")
		}
	}
	switch {
	case op.Kind == Backup:
		item = p.recordBackup(op)
	case op.Kind == Restore:
		item = slices.Concat(p.recordRollback(op), recordUndo(p.v, op), renewIdentities(p.v, op), p.repeatJobs(op))
	case op.Rehearse:
		item = append(p.recordRehearsal(op), recordDamage(p.v, op)...)
	case op.Kind == Verify:
		item = recordDamage(p.v, op)
	}
	isRepeated := op.Undoes != "" && strings.HasSuffix(op.Error, RefusalNeedsDatabases) // with them
	if isRepeated || op.IsOnlyProof() {
		return item
	}
	event := state.Event{Time: p.now.Wall.UTC(), Kind: "volume", Stack: op.Stack, Reason: why}
	return append(item, state.Set(state.EventKey(p.now.Log, eventOffset+len(p.items)), event))
}

func deleteReports(v *state.View, op *Operation) (item state.Item) {
	for _, node := range op.withLostNode() {
		if e, _ := Reports.OnNode(node).Get(v, op.ID); e.Version > 0 {
			item = append(item, Reports.OnNode(node).Delete(op.ID, e.Version))
		}
	}
	return item
}

// collectOperations deletes old operations, except those that keep replaced data.
func (p *planner) collectOperations() {
	finished := map[string]int{}
	for _, e := range slices.Backward(p.all) {
		op, keep := &e.Value, maxKeep
		if op.Phase != Done || op.OldData || op.Unretired && p.v.Nodes.Ref(op.lostNode()) != nil {
			continue
		}
		if finished[op.Stack]++; finished[op.Stack] > keepFinished {
			keep = minKeep
		}
		if p.hasPassed(op.Since.Add(keep)) {
			p.items = append(p.items, append(deleteReports(p.v, op), Operations.Delete(op.ID, e.Version)))
		}
	}
}
