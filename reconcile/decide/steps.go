package decide

// This file lists the steps of a decision in their order, and marks those that a dry run skips or adds.
//
// A dry run shows where tasks will run once every rollout has succeeded. So it skips the steps that wait, that watch
// running tasks, or that only keep records.

// prepareSteps run for all stacks before any service is decided. A step that ends them leaves the services to the next
// plan, or to stackSteps if the stack has left Git.
var prepareSteps = []decisionStep[stackRun]{
	{do: (*stackRun).cancelOlderRefresh, dryRun: skips},
	{endIf: (*stackRun).isRemoving},
	{endIf: (*stackRun).cancelVolumeRemovals, dryRun: skips},
	{endIf: (*stackRun).resumeStarted, dryRun: skips},
	{endIf: (*stackRun).passGate},
	{endIf: (*stackRun).awaitsBaseline, dryRun: skips},
	{endIf: (*stackRun).lacksRelease},
	{endIf: (*stackRun).retryUndone, dryRun: skips},
	{endIf: (*stackRun).startAwaitedJobs, dryRun: skips},
	{do: (*stackRun).loadRelease},
	{endIf: (*stackRun).isOnlyKept},
	{do: (*stackRun).checkTies},
	{do: (*stackRun).trackClusterIPsAndClaims},
	{do: (*stackRun).checkSnapshot, dryRun: skips},
	{do: (*stackRun).checkNetworks},
	{do: (*stackRun).rankServices},
	{do: (*stackRun).findTurns, dryRun: skips},
	{do: (*stackRun).decideLateServicesLast, dryRun: adds},
}

// serviceSteps run for each service, dependencies first.
var serviceSteps = []decisionStep[serviceDraft]{
	{endIf: (*serviceDraft).yieldToPreemption, dryRun: skips},
	{endIf: (*serviceDraft).keepRejection},
	{endIf: (*serviceDraft).lacksTarget},
	{do: (*serviceDraft).adoptTarget},
	{do: (*serviceDraft).trackPins, dryRun: skips},
	{do: (*serviceDraft).trackSharers, dryRun: skips},
	{do: (*serviceDraft).admitAnsweringTasks, dryRun: skips},
	{do: (*serviceDraft).admitAllTasks, dryRun: adds},
	{do: (*serviceDraft).resetFindings},
	{do: (*serviceDraft).runTaskSteps},
	{do: (*serviceDraft).withholdNewTasks, dryRun: skips},
	{do: (*serviceDraft).trackGap, dryRun: skips},
	{do: (*serviceDraft).openEarlyPorts, dryRun: skips},
	{do: (*serviceDraft).trackProbation, dryRun: skips},
	{do: (*serviceDraft).rotateStableSpec, dryRun: skips},
	{do: (*serviceDraft).beginReview, dryRun: skips},
	{do: (*serviceDraft).storeService},
}

// taskSteps decide the tasks of a service. Unless it is held or has a schedule, they advance its rollout once.
var taskSteps = []decisionStep[serviceDraft]{
	{endIf: (*serviceDraft).stopIfHeld, dryRun: skips},
	{do: (*serviceDraft).trackReturnFromHold},
	{endIf: (*serviceDraft).recordStartsByNodes, dryRun: skips},
	{endIf: (*serviceDraft).runScheduleSteps},
	{do: (*serviceDraft).prepareRollout},
	{do: (*serviceDraft).tolerateFailures, dryRun: skips},
	{do: (*serviceDraft).checkGate, dryRun: skips},
	{do: (*serviceDraft).loadSlots},
	{do: (*serviceDraft).updateInPlace},
	{do: (*serviceDraft).checkData},
	{endIf: (*serviceDraft).joinRollback},
	{do: (*serviceDraft).stepRollout},
	{do: (*serviceDraft).protectImageData, dryRun: skips},
	{do: (*serviceDraft).runMoveSteps},
	{do: (*serviceDraft).reportRolloutEnd},
	{do: (*serviceDraft).checkPorts, dryRun: skips},
}

// scheduleSteps decide a scheduled service, which has no rollout.
var scheduleSteps = []decisionStep[serviceDraft]{
	{endIf: (*serviceDraft).joinRollback},
	{do: (*serviceDraft).settleSchedule},
	{do: (*serviceDraft).decideRuns, dryRun: skips},
}

// moveSteps carry out what the rollout has decided, and then make the other changes of tasks.
var moveSteps = []decisionStep[serviceDraft]{
	{endIf: (*serviceDraft).rollBackIfFailed},
	{endIf: (*serviceDraft).hasUpdatedInPlace, dryRun: skips},
	{do: (*serviceDraft).changeTasks},
	{do: (*serviceDraft).rebalanceIfIdle, dryRun: skips},
	{do: (*serviceDraft).clearPlacementReason},
	{do: (*serviceDraft).reportStalledMove, dryRun: skips},
	{do: (*serviceDraft).cleanUpRuns, dryRun: skips},
	{do: (*serviceDraft).noteTaskChanges},
	{do: (*serviceDraft).rotateAndAuthorize, dryRun: skips},
	{do: (*serviceDraft).recordImageWaits},
	{do: (*serviceDraft).passFailureToStack, dryRun: skips},
	{do: (*serviceDraft).checkPlacement},
}

// stackSteps run for each stack after its services.
var stackSteps = []decisionStep[stackRun]{
	{do: (*stackRun).trackWorkingSites, dryRun: skips},
	{do: (*stackRun).removeKeepOrConclude},
	{do: (*stackRun).trackSitesOfNewOutcome, dryRun: skips},
	{do: (*stackRun).trackProof, dryRun: skips},
	{do: (*stackRun).storeLook, dryRun: skips},
	{do: (*stackRun).noteLook, dryRun: adds},
	{do: (*stackRun).storeStack},
}

// concludeSteps draw the consequences of the services' rollouts. After a rollback, the next plan continues.
var concludeSteps = []decisionStep[stackRun]{
	{do: (*stackRun).requestUndos, dryRun: skips},
	{endIf: (*stackRun).rotateStableRelease, dryRun: skips},
	{do: (*stackRun).trackUndone, dryRun: skips},
	{endIf: (*stackRun).rollBackForServices, dryRun: skips},
	{do: (*stackRun).pruneAndCheckAnswers},
	{endIf: (*stackRun).rollBackForAnswers, dryRun: skips},
	{do: (*stackRun).recordOutcome},
	{do: (*stackRun).trackUndone, dryRun: skips},
	{do: (*stackRun).dropTies},
}

// decisionStep is a row of such a list. It has either do or endIf.
type decisionStep[T any] struct {
	do     func(*T)
	endIf  func(*T) bool // true ends this list, but not the one that runs it
	dryRun dryRunRule
}

// dryRunRule says how a dry run differs in a step. With the zero value, all decisions take the step.
type dryRunRule int

const (
	skips dryRunRule = iota + 1 // only a real decision takes the step
	adds                        // only a dry run takes the step
)

// runSteps takes the steps that apply to a decision, until one ends the list.
func runSteps[T any](d *decision, steps []decisionStep[T], subject *T) {
	omitted := adds
	if d.dry != nil {
		omitted = skips
	}
	for _, step := range steps {
		switch {
		case step.dryRun == omitted:
		case step.do != nil:
			step.do(subject)
		case step.endIf(subject):
			return
		}
	}
}
