package decide

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/accept/probation"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/dependency"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/release/jobs"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/service/transition"
	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file has the taskSteps and moveSteps of a service, in the order of steps.go. job.go has those for jobs.

func (s *serviceDraft) stopIfHeld() bool { return s.applyHolds(s.svc, s.target, &s.item) }

func (s *serviceDraft) trackReturnFromHold() { s.resumeAfterHold(s.svc, s.target) }

func (s *serviceDraft) recordStartsByNodes() bool { return s.recordOwnStarts(&s.item) }

// prepareRollout drops what no longer applies to the target, and starts the restarts that are due.
func (s *serviceDraft) prepareRollout() {
	svc := s.svc
	svc.Ticks = jobs.SuspendedTicks(svc.Ticks)
	if s.target.Autoscale == nil && svc.Step == state.StepDone && svc.Bad == "" {
		svc.Scale = nil
	}
	if s.target.Job() {
		s.prepareJob(svc)
	}
	s.restartAfterDependencies(svc, s.target)
	s.restartAfterExpiry(svc, s.target)
}

func (s *serviceDraft) tolerateFailures() {
	wake, isTolerating := probation.Tolerate(s.v, s.key, s.svc, s.target, s.now.Log)
	s.isTolerating = isTolerating
	s.plan.WakeAt(s.name, wake)
}

// checkGate finds the dependency that would keep a task of an unfinished update from starting.
func (s *serviceDraft) checkGate() {
	if deployment.CanRollBack(s.v, s.svc) {
		s.gate = dependency.GateOfUpdate(s.v, s.name, s.target)
		s.isGated = s.gate.ID != ""
	}
}

// loadSlots groups the tasks by slot. It starts a rollout for the slots that the last one has skipped.
func (s *serviceDraft) loadSlots() {
	s.withSuccessors, s.inPlace = s.gatherSlots(*s.svc, s.target)
	s.recordPlaced()
	s.slots, s.roomless = s.splitRoomless(s.svc, s.target, rollout.HideSuccessors(s.withSuccessors))
	if s.svc.Step == state.StepDone && hasSkippedSlot(s.slots) {
		transition.Begin(s.svc, s.now.Log)
	}
	s.item = append(s.item, s.cleanUpLostTasks()...)
}

// updateInPlace gives the target spec to tasks that need no restart.
func (s *serviceDraft) updateInPlace() {
	var fields []manifest.Change
	becomesJob := false
	for i, t := range s.inPlace {
		if s.isItemFull(s.item) {
			break
		}
		if i == 0 || t.Spec != s.inPlace[i-1].Spec {
			old, _ := s.spec(t.Spec)
			_, fields = manifest.Compare(old, s.target)
			becomesJob = !old.Job() && s.target.Job()
		}
		if becomesJob && !t.Report.HasFinished() { // the job's deadline starts now
			t.Made = s.now.Log
		}
		s.simulateUpdate(t.Task, s.target)
		t.Spec = s.svc.Target
		t.Revision = s.svc.Revision
		s.item = append(s.item, state.Put(t.ID, t.Version, t.Task))
		step := plan.TaskStep(plan.ActUpdate, plan.CauseRevision, &t.Task, plan.InPlaceReason)
		if step.Fields = fields; len(s.renewed) > 0 {
			s.item = append(s.item, s.recordVolumes(t.Node, s.target, t.Slot)...)
			step.Action, step.Joined = plan.ActReplace, s.renewed
			step.Reason = plan.Reasonf(rollout.ReasonUpdate, "replaces only %s in %s", state.ListSome(s.renewed), t.ID)
		}
		s.addStep(step)
	}
}

// checkData finds out whether local data forbids a rollback, or old and new tasks side by side.
func (s *serviceDraft) checkData() {
	s.isMigrated = !s.target.Job() && migration.MayHaveMigrated(s.v, s.key, s.svc)
	s.svc.Migrated = s.isMigrated
	s.exclusion = data.ExclusionOf(s.v, s.declarations, s.target, s.slots).Scope
}

func (s *serviceDraft) joinRollback() bool {
	return s.rollBackWithPeers() || s.rollBackWithOthers(s.svc)
}

// stepRollout runs the rollout state machine once.
func (s *serviceDraft) stepRollout() {
	svc := s.svc
	in := rollout.Input{
		Target:         *s.target,
		Service:        *svc,
		Slots:          s.slots,
		Away:           s.loss.why,
		HasStaleMember: s.hasStaleMember(svc, s.target, s.slots),
		CanRollBack:    deployment.CanRollBack(s.v, svc) && !s.target.Job() && !s.hasMovedAway(svc, s.target),
		Exclusion:      s.exclusion,
		Migrated:       s.isMigrated,
		Migrating:      func() string { return migration.MigratingData(s.v, svc, s.slots) },
		Now:            s.now.Log,
		Resumed:        s.now.Resumed,
	}
	if svc.Step == state.StepPaused {
		in.ProvenAt = probation.ProvenAt(s.v, s.key, svc)
	}
	in.Target.Replicas = rollout.WantedReplicas(s.v, svc, s.target)
	if s.holdsHostPorts(s.target) {
		in.Target.Update.StartFirst = false
		in.Target.Rollback.StartFirst = false
	}
	in.SkipOverlappingSteps()
	if s.dry != nil {
		s.replaceAllAtOnce(&in)
	} else {
		s.addWaits(&in)
	}
	s.out = rollout.Next(in)
	s.failedBefore = len(svc.Failed)
	*svc = s.out.Service
	svc.Watches = s.watchesOthers()
	s.plan.WakeAt(s.name, s.out.Wake)
}

// replaceAllAtOnce removes the pace of a rollout. Only policy can still hold it.
func (s *serviceDraft) replaceAllAtOnce(in *rollout.Input) {
	in.Dry = true
	in.Hold = deployment.DenialOfRollout(&s.next, s.svc)
	in.Target.Update.Parallelism = 0
	in.Target.Rollback.Parallelism = 0
	in.Target.Canary = nil
	in.Target.BlueGreen = nil
}

// addWaits adds what the rollout waits for, and which slots keep the stable spec meanwhile.
func (s *serviceDraft) addWaits(in *rollout.Input) {
	in.Hold = cmp.Or(s.holdReason(s.svc, s.target), s.holdRerun(s.svc, s.target))
	if in.Hold.ID == catalog.RolloutHalted && s.hasCanaryWithOldValues() { // the step still stays
		in.Hold = state.Reason{}
	}
	in.Unplaced = isPausedForPlacement(s.svc)
	s.markPredecessors(s.svc, s.target, s.slots)
	if !in.CanRollBack {
		return
	}
	in.Gate = s.gate
	in.MayRunStable = func(slot int) bool { return s.mayRunStable(s.svc, s.target, slot) }
	rollout.Hold(in.Service, s.target, s.slots)
	if s.target.BlueGreen != nil || s.target.Autoscale != nil {
		in.InPlace = images.EffectOf(s.v, s.name, s.svc.Stable, s.target) != manifest.Replace
	}
}

// watchesOthers reports whether changes of other services' tasks must cause a new decision.
func (s *serviceDraft) watchesOthers() bool {
	awaitsPorts := s.portConflict || s.hasMovablePorts(s.svc.Ports)
	awaitsPredecessor := slices.ContainsFunc(s.slots, func(slot rollout.Slot) bool { return slot.Behind != nil })
	mayAwaitStack := len(s.release.Stack.DependsOn) > 0 && deployment.CanRollBack(s.v, s.svc)
	return s.target.Placement.Rebalance || awaitsPorts || awaitsPredecessor || mayAwaitStack
}

func (s *serviceDraft) protectImageData() { s.out.Moves = s.holdForImageData(s.svc, s.out.Moves) }

func (s *serviceDraft) runMoveSteps() { runSteps(s.decision, moveSteps, s) }

func (s *serviceDraft) rollBackIfFailed() bool {
	if s.out.Rollback {
		s.rollback(s.svc)
	}
	return s.out.Rollback
}

// hasUpdatedInPlace reports whether the moves are left to the next plan, because a plan can write each task only once.
func (s *serviceDraft) hasUpdatedInPlace() bool { return len(s.inPlace) > 0 }

// changeTasks applies the rollout's moves, and replaces the tasks that must leave their nodes.
func (s *serviceDraft) changeTasks() {
	trackPreStart(s.svc, s.slots)
	s.item = append(s.item, s.stopDuplicates()...)
	s.item = append(s.item, s.applyMoves(s.svc, s.target, s.slots, s.out.Moves, s.tendTasks(s.slots))...)
	s.item = append(s.item, s.evacuate(s.svc, s.target, s.slots, s.out.Moves)...)
}

func (s *serviceDraft) rebalanceIfIdle() {
	if len(s.item) == 0 {
		s.item = s.rebalance(s.svc, s.target, s.slots)
	}
}

// clearPlacementReason drops the reason of a settled service once all its slots have a place.
func (s *serviceDraft) clearPlacementReason() {
	if s.svc.Step == state.StepDone && plan.IsUnschedulable(s.svc.Reason) && len(s.unplacedSlots) == 0 {
		s.svc.Reason = s.rollbackReason(*s.svc)
	}
}

func (s *serviceDraft) noteTaskChanges() { s.hasTaskChanges = len(s.item) > 0 }

// rotateAndAuthorize replaces tasks for new credentials, and lets nodes start prepared tasks without the leader.
func (s *serviceDraft) rotateAndAuthorize() {
	s.item = s.rotateCredentials(s.svc, s.target, s.withSuccessors, s.out.Moves, s.item)
	s.item = s.authorizeSuccessors(s.svc, s.target, s.slots, s.out.Moves, s.item)
}

func (s *serviceDraft) recordImageWaits() { s.item = s.storeImageWaits(s.item) }

func (s *serviceDraft) passFailureToStack() {
	if s.out.Ended {
		s.requestStackRollback(s.svc, s.target)
	}
}

// checkPlacement explains the slots that have no task, and ends a rollout that has waited too long for a place.
func (s *serviceDraft) checkPlacement() {
	if len(s.svc.Failed) <= s.failedBefore { // a new failure keeps its reason for the next decision
		s.reportAwaitedNodes(s.svc)
	}
	s.excuseRoomless(s.svc, s.target, s.slots, s.roomless)
	if s.checkPlacementDeadline(s.svc, s.target, s.hasTaskChanges) {
		s.out.Ended = true
	}
}

// reportRolloutEnd adds the event of a rollout that has completed or paused in this plan.
func (s *serviceDraft) reportRolloutEnd() {
	if !s.out.Ended {
		return
	}
	svc := s.svc
	st := plan.Step{
		Action:   plan.ActFinish,
		Cause:    plan.CauseRevision,
		Service:  s.service,
		Revision: svc.Revision,
		Reason:   state.Reason{ID: catalog.RolloutDone, Message: "all tasks are healthy"},
	}
	if spec, ok := s.spec(svc.Target); ok && spec.Job() {
		st.Reason.Message = "all tasks completed"
		if goesOn, _ := dependency.JobProgress(s.v, s.key, svc); goesOn {
			st.Reason.Message = "the job is still running; the rollout no longer waits for it"
		}
	}
	switch {
	case svc.Step == state.StepPaused:
		st.Reason = state.Reason{
			ID:      cmp.Or(svc.Reason.ID, catalog.RolloutPaused),
			Message: "rollout paused: " + migration.ExplainPause(s.v, s.key, svc).Message,
		}
	case svc.Bad != "":
		st.Reason = state.Reason{
			ID:      cmp.Or(svc.Reason.ID, catalog.RolloutRolledback),
			Message: fmt.Sprintf("rolled back to %s: %s", svc.Revision, svc.Reason.Message),
		}
	}
	s.addStep(st)
}

// checkPorts records whether clients can reach the service.
func (s *serviceDraft) checkPorts() {
	isPending := func(t rollout.Task) bool { return t.Current && t.IsRenewalPending(&t.Report) }
	if len(s.slots) > 0 && slices.ContainsFunc(s.slots[0].Tasks, isPending) {
		s.svc.LastDownSeconds = 0 // the old container still serves
		return
	}
	r := answers.CheckPorts(answers.Service{
		View: s.v, Now: s.now.Log, Wall: s.now.Wall, Key: s.key, Name: s.service,
		Planned: s.svc, Target: s.target, Slots: s.slots, DownSince: s.downSince,
	})
	s.svc.Down = r.Down
	s.svc.DownSince = r.DownSince
	if s.svc.Target != s.stored.Value.Target {
		s.svc.LastDownSeconds = 0
	}
	s.svc.LastDownSeconds = cmp.Or(r.DownSeconds, s.svc.LastDownSeconds)
	s.svc.Baseline = r.Baseline
	s.found = r.Answer
	s.plan.WakeAt(s.name, r.Wake)
}
