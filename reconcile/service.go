package reconcile

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/address"
	"github.com/gitopsd/gitopsd/reconcile/internal/answers"
	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/dependency"
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/jobs"
	"github.com/gitopsd/gitopsd/reconcile/internal/machine"
	"github.com/gitopsd/gitopsd/reconcile/internal/migration"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/internal/probation"
	"github.com/gitopsd/gitopsd/reconcile/internal/transition"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/schedule"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// serviceRun decides one service of a stack.
type serviceRun struct {
	*stackRun
	service string // name of the service
	key     string // "stack/service"
	isKept  bool   // it has left Git; see keepService

	declarations  *manifest.Stack   // volumes and other declarations of the target's release
	constraints   *schedule.Terms   // placement constraints, built on first use
	slotNodes     map[int]string    // node of each slot of a global service
	displaced     map[string]string // why a task must leave its node, by task ID
	unplacedSlots map[int]bool      // slots that this plan could not place
	cannotPreempt bool              // no task can be preempted for this service
	portConflict  bool              // another service holds a port that an in-place update needs
	exclusion     rollout.Exclusion
	digests       map[string]string // image pins that this plan changes, by key
	loss          nodeLoss
	found         answers.Answer // of its ports
	downSince     time.Time      // as stored
	earlierRuns   []rollout.Task // retained tasks of a job's earlier runs
	run           state.Task     // tick, request or backup to copy into new tasks

	rotation  map[string]rollout.RotationRules // by spec, built on first use
	unrotated state.Reason                     // as stored

	donors     map[*manifest.Service][]string // the latest result of portDonors
	imageWaits []state.Change                 // see trackImageWait

	unchangedGens []int // of the tasks that this plan creates with a version that already runs

	placedBecause   string   // explains the node of the next task
	recordedVolumes []string // keys of the volume records in the service's item
}

func (s *stackRun) newServiceRun(name string) *serviceRun {
	return &serviceRun{stackRun: s, service: name, key: state.ServiceKey(s.name, name)}
}

// decideService plans the next changes of the service.
func (s *serviceRun) decideService() {
	e := s.v.Services.Ref(s.key)
	known := e != nil
	if !known {
		e = &state.Entry[state.Service]{}
	}
	svc, want := e.Value, s.release.Services[s.service]
	if s.isKept {
		want = s.keptSpec(s.service, &svc)
	}
	if s.preempted[s.key] && s.dry == nil { // this plan already changes its tasks
		if svc.Target != want && svc.Bad != want {
			transition.Continue(&svc) // dependents must not take the new spec as deployed
		}
		s.services[s.service] = &svc
		return
	}
	if !s.selectTarget(&svc, known, want) {
		return
	}
	target, ok := s.spec(svc.Target)
	if !ok {
		return
	}
	var item state.Item
	if known && svc.Target != e.Value.Target {
		item = s.inheritDigests(&e.Value, svc.Target)
	}
	knowsNoPort := svc.Baseline == nil || len(svc.Baseline.Open) == 0 // a node may report the first one late
	if isRestarting := svc.Step == state.StepUpdating && svc.Stable == svc.Target; isRestarting && knowsNoPort {
		svc.Baseline = cmp.Or(answers.Baseline(s.v, s.key), svc.Baseline)
	}
	s.declarations = s.stackOf(s.service, svc.Target)
	svc.Ports = s.hostPorts(s.retainedPorts(svc.Ports), target)
	s.trackFormer(&svc, target)
	s.vips.Assign(s.v, &s.next, &svc, target)
	pins := append(s.trackCopies(&svc, target), s.trackResidence(known, target)...)
	s.admitTasks(&svc)
	lastGen := svc.Gen
	s.resetFindings(&svc)
	switch {
	case s.applyHolds(&svc, target, &item):
	case s.recordOwnStarts(&item):
	case target.Schedule != nil:
		item = append(item, s.decideSchedule(&svc, target)...)
	default:
		item = s.decideTasks(&svc, target, item)
	}
	s.withholdTasks(&svc, target, lastGen)
	if s.dry == nil && s.v.Format >= state.MachinesFormat && !target.Job() {
		s.plan.WakeAt(s.name, probation.Track(s.v, s.key, &svc, e.Value.Stable, s.now))
	}
	item = append(item, pins...)
	_, isBlocked := s.dataBlockers[s.service]
	svc.Watches = svc.Watches || isBlocked
	s.services[s.service] = &svc
	if !known || !state.ForFormat(&svc, s.v.Format).Equal(&e.Value) {
		item = append(item, state.PutRef(s.key, e.Version, &svc))
		item = append(item, address.Remember(s.v, &s.next, &e.Value, &svc)...)
	}
	if len(item) > 0 {
		s.plan.Items = append(s.plan.Items, item)
	}
}

// resetFindings clears the fields that each decision derives again, and remembers what was stored.
func (s *serviceRun) resetFindings(svc *state.Service) {
	s.downSince = svc.DownSince
	s.unrotated = svc.Unrotated
	svc.Down = state.Reason{}
	svc.DownSince = time.Time{}
	svc.Unrotated = state.Reason{}
}

// selectTarget points the service at the wanted spec if its rollout may start. It returns false if
// the service does not run yet and may not start.
func (s *serviceRun) selectTarget(svc *state.Service, known bool, want string) bool {
	held := deployment.PolicyDenial(&s.next).ID != "" || s.awaitsTurn(svc, want)
	returning := svc.Removing || (known && change.WasHandedOver(svc))
	if svc.Along && s.rollbackTrigger(want) == "" {
		rollout.Retry(svc)
		s.next.Back = nil // a new failure gets its own reason
	}
	revision := s.next.Applied.Revision
	if s.isKept { // it belongs to an earlier revision, and has no turn in this one
		revision = svc.Revision
		held = false
	}
	if isChanged := svc.Target != want && svc.Bad != want; isChanged && !s.isKept && s.awaitsMove() {
		return known && !returning
	}
	switch {
	case (!known || returning) && held:
		return false
	case held && svc.Target != want: // keep healing the current spec
	case !known:
		*svc = state.Service{Target: want, Revision: revision, Gen: s.retired, Baseline: s.inheritedBaseline(want)}
		transition.Begin(svc, s.now.Log)
	case returning:
		if svc.Target != want {
			svc.Baseline = nil
		}
		if svc.Baseline == nil && !s.isKept {
			svc.Baseline = s.inheritedBaseline(want)
		}
		*svc = state.Service{
			Target:   want,
			Revision: revision,
			Restart:  svc.Restart,
			Gen:      svc.Gen,
			Ticks:    jobs.SuspendedTicks(svc.Ticks),
			Baseline: svc.Baseline,
		}
		transition.Begin(svc, s.now.Log)
	case svc.Target != want && svc.Bad != want:
		if why := s.checkUpdate(svc, want); why.ID != "" {
			s.blockUpdate(why)
		} else {
			s.beginUpdate(svc, want)
		}
	case svc.Bad != "" && svc.Bad != want: // Git was reverted, so the failed spec may be tried again
		rollout.Retry(svc)
		svc.Revision = revision
		if svc.Step != state.StepDone {
			transition.Begin(svc, s.now.Log)
		}
	}
	return true
}

// awaitsTurn reports whether the service must keep its current spec for now. A withdrawal awaits no hook or job.
func (s *serviceRun) awaitsTurn(svc *state.Service, want string) bool {
	if s.turnOf(s.service) == turnNow || s.skipsHooks() {
		return false
	}
	return s.awaitsSnapshot || s.tie.IsHeld || !dependency.IsWithdrawal(s.v, s.key, svc, want)
}

// blockUpdate records why the service keeps its current spec. The stack's outcome reports it.
func (s *serviceRun) blockUpdate(why state.Reason) {
	if s.dataBlockers == nil {
		s.dataBlockers = map[string]state.Reason{}
	}
	s.awaitsLook = s.awaitsLook || why.ID == machine.ReasonLooking
	s.dataBlockers[s.service] = plan.Reasonf(why.ID, "the update waits: ").Quote(why)
	if s.dry != nil {
		s.addStep(Step{Action: ActRefuse, Service: s.service, Revision: s.next.Applied.Revision, Reason: why})
	}
}

// beginUpdate starts the rollout of another spec.
func (s *serviceRun) beginUpdate(svc *state.Service, want string) {
	old, next := s.ix.spec(svc.Target), s.ix.spec(want)
	if old != nil && next != nil {
		svc.Scale = deployment.InitialScale(*svc, old, next)
	}
	// An unfinished rollout shows nothing about what should work, and neither does an outage.
	if svc.Step == state.StepDone && (svc.Down.ID != answers.ReasonPortClosed || svc.Baseline == nil) {
		svc.Baseline = answers.Baseline(s.v, s.key)
	}
	last, alreadyRan := cmp.Or(svc.Instead, svc.Target), s.completedBefore(*svc, want)
	svc.Target, svc.Revision, svc.Instead = want, s.next.Applied.Revision, ""
	rollout.Retry(svc)
	transition.Begin(svc, s.now.Log)
	svc.Stage, svc.StageAt, svc.Metrics, svc.Asked, svc.Halted = 0, time.Time{}, nil, nil, nil
	if stable := s.ix.spec(svc.Stable); stable != nil && next != nil && len(rollout.Steps(next)) > 0 {
		if isSameVersion := manifest.EffectOf(stable, next) != manifest.Replace; isSameVersion { // added replicas are no canaries
			svc.Stage = len(rollout.Steps(next))
		}
	}
	if deployment.IsOneTimeJob(next) && !alreadyRan {
		if _, failed := s.lastRun(s.key, last); failed {
			svc.Restart++ // even an in-place change retries a failed job
		}
	}
	// The stack returns to a version that has served. That needs no canary, and must not fall back to the failed one.
	if deployment.WentBack(s.next) && next != nil && !next.Job() {
		svc.Stable, svc.StableRevision, svc.Aside = want, svc.Revision, nil
	}
	if alreadyRan && last != want {
		transition.SkipRun(svc, last)
		svc.Stable = want
		svc.StableRevision = svc.Revision
	}
}

// decideTasks advances a service that has no schedule, and appends the task changes to item.
func (s *serviceRun) decideTasks(svc *state.Service, target *manifest.Service, item state.Item) state.Item {
	svc.Ticks = jobs.SuspendedTicks(svc.Ticks)
	if target.Autoscale == nil && svc.Step == state.StepDone && svc.Bad == "" {
		svc.Scale = nil
	}
	if target.Job() {
		s.prepareJob(svc)
	}
	s.restartAfterDependencies(svc, target)
	s.restartAfterExpiry(svc, target)
	if s.dry == nil && s.v.Format >= state.MachinesFormat {
		wake, watches := probation.Tolerate(s.v, s.key, svc, target, s.now.Log)
		s.plan.WakeAt(s.name, wake)
		defer func() { svc.Watches = svc.Watches || watches && deployment.IsRollingOut(svc.Step) }() // after the rollout's step
	}
	withSuccessors, inPlace := s.gatherSlots(*svc, target)
	slots := rollout.HideSuccessors(withSuccessors)
	if svc.Step == state.StepDone && hasSkippedSlot(slots) {
		transition.Begin(svc, s.now.Log)
	}
	item = s.updateInPlace(svc, target, inPlace, append(item, s.cleanUpLostTasks()...))
	migrated := !target.Job() && migration.MayHaveMigrated(s.v, s.key, svc)
	svc.Migrated = migrated && s.v.Format >= state.DataSafetyFormat
	s.exclusion = data.ExclusionOf(s.ix.spec, s.declarations, target, slots).Scope
	if s.rollBackWithOthers(svc) {
		return item
	}
	failedBefore := len(svc.Failed)
	out := s.stepRollout(svc, target, slots, migrated)
	*svc = out.Service
	out.Moves = s.holdForImageData(svc, out.Moves)
	awaitsPredecessor := slices.ContainsFunc(slots, func(slot rollout.Slot) bool { return slot.Behind != nil })
	svc.Watches = target.Placement.Rebalance || s.portConflict || s.hasMovablePorts(svc.Ports) || awaitsPredecessor
	svc.Watches = svc.Watches || len(s.release.Stack.DependsOn) > 0 && deployment.CanRollBack(s.v, svc)
	s.plan.WakeAt(s.name, out.Wake)
	if out.Rollback {
		s.rollback(svc)
	} else if len(inPlace) == 0 || s.dry != nil { // a plan can write each task only once
		item = s.changeTasks(svc, target, slots, out.Moves, item)
		hasChanges := len(item) > 0
		item = s.rotateCredentials(svc, target, withSuccessors, out.Moves, item)
		item = s.authorizeSuccessors(svc, target, slots, out.Moves, item)
		item = s.storeImageWaits(item)
		if out.Ended && s.dry == nil {
			s.requestStackRollback(svc, target)
		}
		if len(svc.Failed) <= failedBefore { // a new failure keeps its reason for the next decision
			s.reportAwaitedNodes(svc)
		}
		out.Ended = s.checkPlacementDeadline(svc, target, hasChanges) || out.Ended
	}
	if out.Ended {
		s.reportRolloutEnd(*svc)
	}
	if s.dry == nil {
		s.checkPorts(svc, target, slots)
	}
	return item
}

// checkPorts records whether clients can reach the service.
func (s *serviceRun) checkPorts(svc *state.Service, target *manifest.Service, slots []rollout.Slot) {
	r := answers.CheckPorts(answers.Service{
		View: s.v, Now: s.now.Log, Wall: s.now.Wall, Key: s.key, Name: s.service,
		Planned: svc, Target: target, Slots: slots, DownSince: s.downSince,
	})
	svc.Down = r.Down
	svc.DownSince = r.DownSince
	svc.Baseline = r.Baseline
	s.found = r.Answer
	s.plan.WakeAt(s.name, r.Wake)
}

// updateInPlace gives the target spec to tasks that need no restart, and appends the changes to item.
func (s *serviceRun) updateInPlace(
	svc *state.Service, target *manifest.Service, tasks []rollout.Task, item state.Item,
) state.Item {
	var fields []manifest.Change
	becomesJob := false
	for i, t := range tasks {
		if s.isItemFull(item) {
			break
		}
		if i == 0 || t.Spec != tasks[i-1].Spec {
			old, _ := s.spec(t.Spec)
			_, fields = manifest.Compare(old, target)
			becomesJob = !old.Job() && target.Job()
		}
		if becomesJob && !t.Report.HasFinished() { // the job's deadline starts now
			t.Made = s.now.Log
		}
		s.simulateUpdate(t.Task, target)
		t.Spec, t.Revision = svc.Target, svc.Revision
		item = append(item, state.Put(t.ID, t.Version, t.Task))
		step := plan.TaskStep(ActUpdate, CauseRevision, &t.Task, plan.InPlaceReason)
		step.Fields = fields
		s.addStep(step)
	}
	return item
}

// stepRollout runs the rollout state machine once.
func (s *serviceRun) stepRollout(
	svc *state.Service, target *manifest.Service, slots []rollout.Slot, migrated bool,
) rollout.Output {
	in := rollout.Input{
		Target:         *target,
		Service:        *svc,
		Slots:          slots,
		Hold:           cmp.Or(s.holdReason(svc, target), s.holdRerun(svc, target)),
		Away:           s.loss.why,
		HasStaleMember: s.hasStaleMember(svc, target, slots),
		Unplaced:       isPausedForPlacement(svc) && s.dry == nil,
		CanRollBack:    deployment.CanRollBack(s.v, svc) && !target.Job() && !s.hasMovedAway(svc, target),
		Exclusion:      s.exclusion,
		Migrated:       migrated,
		Migrating:      func() string { return migration.MigratingData(s.v, svc, slots) },
		Now:            s.now.Log,
	}
	if svc.Step == state.StepPaused {
		in.ProvenAt = probation.ProvenAt(s.v, s.key, svc)
	}
	in.Target.Replicas = deployment.WantedReplicas(s.v, svc, target)
	if s.holdsHostPorts(target) {
		in.Target.Update.StartFirst = false
		in.Target.Rollback.StartFirst = false
	}
	in.SkipOverlappingSteps()
	if s.dry != nil { // a dry run replaces everything at once
		in.Target.Update.Parallelism, in.Target.Rollback.Parallelism, in.Hold = 0, 0, deployment.PolicyDenial(&s.next)
		in.Target.Canary, in.Target.BlueGreen, in.Dry = nil, nil, true
		return rollout.Next(in)
	}
	s.markPredecessors(svc, target, slots)
	if in.CanRollBack {
		in.Gate = dependency.GateOfUpdate(s.v, s.name, target)
		in.MayRunStable = func(slot int) bool { return s.mayRunStable(svc, target, slot) }
		rollout.Hold(in.Service, target, slots)
		if stable, ok := s.spec(svc.Stable); ok && (target.BlueGreen != nil || target.Autoscale != nil) {
			in.InPlace = manifest.EffectOf(stable, target) != manifest.Replace
		}
	}
	return rollout.Next(in)
}

// changeTasks appends the rollout's moves to item, then evacuation, rebalancing and job cleanup.
func (s *serviceRun) changeTasks(
	svc *state.Service, target *manifest.Service, slots []rollout.Slot, moves []rollout.Move, item state.Item,
) state.Item {
	item = append(item, s.stopDuplicates()...)
	item = append(item, s.applyMoves(svc, target, slots, moves, s.tendTasks(slots))...)
	item = append(item, s.evacuate(svc, target, slots, moves)...)
	if len(item) == 0 {
		item = s.rebalance(svc, target, slots)
	}
	if svc.Step == state.StepDone && plan.IsUnschedulable(svc.Reason) && len(s.unplacedSlots) == 0 {
		svc.Reason = s.rollbackReason(*svc)
	}
	if target.Job() && s.dry == nil {
		item = append(item, s.endJobs(svc, target, slots, item)...)
		item = append(item, s.trimRunHistory()...)
	}
	return item
}

func (s *serviceRun) reportRolloutEnd(svc state.Service) {
	st := Step{
		Action:   ActFinish,
		Cause:    CauseRevision,
		Service:  s.service,
		Revision: svc.Revision,
		Reason:   state.Reason{ID: ReasonDone, Message: "all tasks are healthy"},
	}
	if spec, ok := s.spec(svc.Target); ok && spec.Job() {
		st.Reason.Message = "all tasks completed"
		if goesOn, _ := dependency.JobProgress(s.v, s.key, &svc); goesOn {
			st.Reason.Message = "the job is still running; the rollout no longer waits for it"
		}
	}
	switch {
	case svc.Step == state.StepPaused:
		st.Reason = state.Reason{
			ID:      cmp.Or(svc.Reason.ID, rollout.ReasonPaused),
			Message: "rollout paused: " + migration.ExplainPause(s.v, s.key, &svc).Message,
		}
	case svc.Bad != "":
		st.Reason = state.Reason{
			ID:      cmp.Or(svc.Reason.ID, ReasonRolledBack),
			Message: fmt.Sprintf("rolled back to %s: %s", svc.Revision, svc.Reason.Message),
		}
	}
	s.addStep(st)
}
