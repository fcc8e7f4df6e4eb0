package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/accept/probation"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/placement/lease"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/dependency"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/jobs"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/service/imagecheck"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/service/transition"
	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// statusBuilder assembles the status of one service.
type statusBuilder struct {
	v      *state.View
	svc    state.Service
	target *manifest.Service
	st     ServiceStatus

	problem, crashLoop, drift, stopped state.Reason // each of one task
	failedCheck                        state.Reason // of a task that serves nevertheless
	foreignCheck                       state.Reason // of a worker
	// The tasks of a slot are adjacent in the task table, so remembering the last slot counts each once.
	updatedSlot, readySlot int
	oneShots               int // slots whose command finished, although the service is not declared as a job
}

// serviceStatus returns the status of a service. wanted is its spec in the applied release.
func serviceStatus(v *state.View, stack state.Stack, name, wanted string) ServiceStatus {
	key := state.ServiceKey(stack.Name, name)
	e, known := v.Services.Get(key)
	svc := e.Value
	if !known && stack.Applied != nil && !stack.Removing { // its rollout has not started
		svc = state.Service{Target: wanted, Revision: stack.Applied.Revision}
		transition.Continue(&svc)
		if stack.Outcome.Kind == state.Stalled {
			transition.Pause(&svc, stack.Outcome.Reason)
		}
	}
	if rollout.Waits(&svc) { // the stored reason may be stale, so it is derived again
		svc.Reason = state.Reason{}
	}
	b := statusBuilder{v: v, svc: svc}
	st := &b.st
	*st = ServiceStatus{
		Name:     name,
		Stack:    stack.Name,
		Health:   Healthy,
		Step:     svc.Step,
		Revision: svc.Revision,
		Bad:      svc.BadRevision,
		Reason:   svc.Reason,

		DownSince:       svc.DownSince,
		NotStarted:      !known && svc.Step == state.StepPaused,
		IsUndoneEarlier: deployment.IsUndoneEarlier(&stack, name, wanted),
	}
	if !svc.DownSince.IsZero() { // a wait is no outage
		st.DownSince = plan.Later(svc.DownSince, svc.Gap.Released)
	}
	spec := v.Specs.Ref(svc.Target)
	if spec == nil {
		st.worsen(Progressing)
		return *st
	}
	b.target = &spec.Value.Service
	st.Mode, st.Desired, st.Image = b.target.Mode, nodes.Desired(v, stack.Name, &spec.Value), b.target.Main().Image
	for _, c := range b.target.Containers[1:] {
		st.Joined = append(st.Joined, c.Name)
	}
	for _, d := range b.target.DependsOn {
		st.DependsOn = append(st.DependsOn, d.Service)
	}
	st.Containers = podContainers(v, &stack, b.target)
	st.ContainerNames = containerNames(b.target)
	st.Ports = endpoints.Ports(&svc, b.target)
	b.addTasks(key)
	if b.target.Schedule != nil {
		scheduleStatus(st, svc, b.target.Schedule)
		return *st
	}
	awaited := b.awaitedDependency(&stack)
	b.chooseReason(key, awaited)
	pending := wanted != svc.Target && wanted != svc.Bad && stack.Outcome.Kind == "" && !st.IsUndoneEarlier
	if pending && st.Step == state.StepDone {
		st.Step = state.StepUpdating
	}
	b.addAutoscale()
	b.addHealth()
	if st.Reason.ID == "" {
		st.Reason = b.notice(&spec.Value, awaited)
	}
	return *st
}

func (b *statusBuilder) addHealth() {
	svc, st := b.svc, &b.st
	satisfied := *st
	satisfied.Ready += b.oneShots
	st.Asleep = svc.IsAsleep()
	if b.target.Sleep != nil {
		satisfied.Autoscale = &ScaleStatus{} // waking is no outage
	}
	st.worsen(serviceHealth(svc, satisfied))
	isCrashing := b.crashLoop.ID != "" && st.Health == Healthy
	if isCrashing || svc.Reason.ID == catalog.TaskMoveStalled {
		st.worsen(Degraded)
	}
	b.addRotation()
	b.addReview()
	if st.Down = svc.Down; st.Down.ID != "" && st.Down.ID != catalog.PortUnused {
		st.worsen(Degraded)
		st.Reason = cmp.Or(st.Reason, st.Down)
	}
	st.Down = cmp.Or(st.Down, b.failedCheck)
	if b.stopped.ID != "" && st.Health == Healthy {
		st.worsen(Suspended)
		st.Reason = cmp.Or(st.Reason, b.stopped)
	}
	st.Reason = cmp.Or(st.Reason, b.foreignCheck)
}

// addTasks lists the tasks of the service and counts the current ones.
func (b *statusBuilder) addTasks(key string) {
	v, runs := b.v, jobs.LatestRunsOf(b.v, key, b.target)
	for id, t := range v.TasksOf(key) {
		r, _ := v.Reports.Get(id)
		node, _ := v.Nodes.Get(t.Value.Node)
		if r.Value.Phase == state.PhaseRunning && r.At.Before(node.Value.Booted) {
			r.Value.Phase, r.Value.Health = state.PhaseWaiting, state.HealthUnknown
			r.Value.Reason = plan.Reasonf(catalog.TaskLost, "its node rebooted and has not reported on it yet")
		}
		nodeLost := nodes.IsLost(v, t.Value.Node)
		switch {
		case nodeLost:
			r.Value = nodes.WithUnknownPhase(r.Value,
				plan.Reasonf(catalog.TaskNodeGone, "state unknown: it is on %s", nodes.DescribeAbsent(v, t.Value.Node)))
		case nodes.IsRuntimeDown(v, t.Value.Node):
			r.Value = nodes.WithUnknownPhase(r.Value,
				plan.Reasonf(catalog.NodeRuntime, "state unknown: containerd on %s does not answer", v.NodeName(t.Value.Node)))
		case lease.HasLapsed(v, t.Value):
			r.Value = nodes.WithUnknownPhase(r.Value, plan.Reasonf(catalog.TaskLease,
				"state unknown: %s has stopped renewing its lease, which ends the task", v.NodeName(t.Value.Node)))
		}
		ts := TaskStatus{Task: t.Value, Report: r.Value, NodeName: v.NodeName(t.Value.Node), Since: r.At}
		if spec := v.Specs.Ref(t.Value.Spec); spec != nil {
			ts.Image, ts.Pod = spec.Value.Service.Main().Image, podName(&spec.Value.Service, &ts.Task)
		}
		if b.svc.Stable == "" && probation.IsTolerated(&b.svc, &ts.Report) { // it has never served, so this is no outage
			ts.Report.Retry = false
			ts.Report.Reason = plan.Reasonf(catalog.TaskStarting, "is restarted, because it exited while another service was starting")
		}
		ts.Earlier = runs.IsEarlier(t.Value, r.Value)
		b.st.Tasks = append(b.st.Tasks, ts)
		switch isAbsent := node.Version == 0 || node.Value.Gone != nil; {
		case ts.Earlier:
		case ts.Desired == state.DesiredStop:
			if nodeLost && b.svc.Removing {
				b.problem = plan.Reasonf(catalog.TaskNodeGone, "removal is waiting for %s on %s",
					id, nodes.DescribeAbsent(v, ts.Node))
			}
		case isAbsent && b.target.IsGlobal(): // Desired does not count this node either
		default:
			b.countTask(&ts)
		}
	}
}

// countTask adds a task that should run to the counters.
func (b *statusBuilder) countTask(t *TaskStatus) {
	svc, st := &b.svc, &b.st
	b.noteRenewal(t)
	standsIn := svc.Instead != "" && t.Spec == svc.Instead
	serves := t.Report.Ready() && t.Desired == state.DesiredRun && answers.Listens(&t.Task, &t.Report, svc, b.target)
	if t.Desired == state.DesiredRun && t.Report.Running() && !t.Report.Ready() {
		serves = b.servesUnready(t)
	}
	isCurrent := t.Spec == svc.Target && t.Restart >= svc.Restart && !t.IsRenewalPending(&t.Report)
	isUpdated := isCurrent && (serves || !b.hasServingPredecessor(t))
	if (isUpdated || standsIn) && t.Slot != b.updatedSlot {
		b.updatedSlot = t.Slot
		st.Updated++
	}
	if t.Report.Phase == state.PhaseComplete || standsIn {
		st.Completed++
	}
	b.addFindings(t, standsIn || serves)
	b.countReady(t, standsIn || serves)
}

// noteRenewal records which joined services a task replaces, and what they wait for.
func (b *statusBuilder) noteRenewal(t *TaskStatus) {
	if b.svc.Step == state.StepDone || t.Spec != b.svc.Target || !t.Report.Running() {
		return
	}
	b.st.Renewing = t.Renewing
	for _, name := range t.Renewing {
		if why := t.RenewedOf(&t.Report, name).Reason; why.ID != "" && t.AwaitsRenewal(&t.Report, name) {
			b.problem = plan.Reasonf(why.ID, "%s: ", name).Quote(why)
		}
	}
}

// servesUnready reports whether a running task that is not ready does its work, and notes why it is not.
func (b *statusBuilder) servesUnready(t *TaskStatus) (serves bool) {
	if imagecheck.IsForeign(b.v, &b.svc, &t.Task, &t.Report) {
		if imagecheck.HasFailed(&t.Report) {
			b.foreignCheck = plan.Reasonf(catalog.TaskCheckIgnored, "the health check of its image does not pass, and is ignored: "+
				"it has its own command, and has never listened on a port").Advise("to remove this note, set `healthcheck: {disable: true}`")
		}
		return true
	}
	serves, b.failedCheck = answers.ServesUnchecked(b.v, t.Key())
	isAwaited := b.svc.Step == state.StepUpdating && b.failedCheck.ID == "" // its rollout still waits for the check
	return serves && !isAwaited
}

// addFindings records what is wrong with a task although it may be ready.
func (b *statusBuilder) addFindings(t *TaskStatus, ready bool) {
	if len(t.Report.Drift) > 0 {
		if b.st.Drifted++; b.st.Drifted == 1 {
			why := converge.DriftReason(t.Report.Drift)
			b.drift = plan.Reasonf(why.ID, "task %d: ", t.Slot).Quote(why)
		}
	}
	if id := t.Report.Reason.ID; ready && (id == catalog.TaskCrashLoop || id == catalog.TaskReload) {
		b.crashLoop = plan.Reasonf(id, "task %d: ", t.Slot).Quote(t.Report.Reason)
	}
	if t.Report.MemoryKills > 0 {
		why := converge.MemoryKillsReason(b.target, &t.Report)
		b.crashLoop = cmp.Or(b.crashLoop, why.Restate("task %d: %s", t.Slot, why.Message))
	}
	if t.Report.Reason.ID == catalog.TaskJoinedStopped {
		b.stopped = t.Report.Reason
	}
}

// countReady counts a task's slot as ready, or records why it is not.
func (b *statusBuilder) countReady(t *TaskStatus, ready bool) {
	svc, st := &b.svc, &b.st
	exited := t.Report.Phase == state.PhaseComplete && !b.target.Job()
	isOpening := !ready && t.Report.Ready() && t.Desired == state.DesiredRun && svc.Step == state.StepDone
	switch {
	case exited && (wasServer(t, b.target) || replacesWorker(svc, b.target)):
		b.addProblem(t, plan.Reasonf(catalog.TaskStopped, "exited with code 0 and is not restarted").Advise("run `gitopsctl restart %s`, "+
			"or set `deploy.mode: replicated-job` if it is meant to exit", t.Key()))
	case isOpening:
		b.addProblem(t, plan.Reasonf(catalog.TaskStarting, "does not listen on a port yet"))
	case !ready:
		b.addProblem(t, t.Report.Reason)
	case slices.Contains(svc.Aside, t.Spec) || t.Slot == b.readySlot:
	case exited:
		b.readySlot = t.Slot
		b.oneShots++
	default:
		b.readySlot = t.Slot
		st.Ready++
	}
}

// hasServingPredecessor reports whether an older task of the slot is the one that counts as ready.
func (b *statusBuilder) hasServingPredecessor(t *TaskStatus) bool {
	if b.svc.Step == state.StepDone || b.target.Job() {
		return false
	}
	for id, e := range b.v.Tasks.Below(state.SlotKey(t.Key(), t.Slot) + ".") {
		r := b.v.Reports.Ref(id)
		if e.Value.Service == t.Service && e.Value.Gen < t.Gen && e.Value.Desired == state.DesiredRun && r != nil && r.Value.Ready() {
			return true
		}
	}
	return false
}

// wasServer reports whether a task that exited was expected to keep running. Compose files do not
// mark one-shot commands, so a task counts as a server if it publishes a port, has a health check,
// or outlived the monitor period without an explicit restart: "no".
func wasServer(t *TaskStatus, spec *manifest.Service) bool {
	c := spec.Main()
	probed := c.Probe != nil || c.Readiness != nil
	checked := probed || (c.Health != nil && !c.Health.Disabled)
	outlivedMonitor := !t.Done.IsZero() && t.Since.After(t.Done.Add(spec.Update.Monitor.Std()))
	return len(spec.Ports) > 0 || checked || (outlivedMonitor && spec.Restart.Condition != manifest.RestartNever)
}

// replacesWorker reports whether the previous version ran until its update, and nothing says that the new one may exit.
func replacesWorker(svc *state.Service, spec *manifest.Service) bool {
	return svc.Baseline != nil && spec.Restart.Condition != manifest.RestartNever && !spec.IgnoresAnswers
}

// addProblem records why a task is not ready.
func (b *statusBuilder) addProblem(t *TaskStatus, why state.Reason) {
	if why.ID == "" && t.Why.ID == catalog.TaskNodeGone {
		why = t.Why
	}
	if why.ID == "" {
		return
	}
	stored := b.svc.Reason
	causedPause := b.svc.Step == state.StepPaused && !rollout.Awaits(stored) && stored.Task(t.Stack) == t.ID
	if causedPause && !strings.Contains(stored.Message, why.Message) { // the failure has changed since
		b.st.Reason = plan.Reasonf(why.ID, "%s: ", t.ID).Quote(why)
		b.st.Reason.Cause = converge.Blame(t.ID, t.Report)
	}
	b.problem = cmp.Or(b.problem, plan.Reasonf(why.ID, "task %d: ", t.Slot).Quote(why))
}

// chooseReason selects the most useful explanation of the service's state.
func (b *statusBuilder) chooseReason(key string, awaited state.Reason) {
	svc, st := &b.svc, &b.st
	paused := svc.Step == state.StepPaused
	if paused && st.Reason == svc.Reason {
		st.Reason = migration.ExplainPause(b.v, key, svc)
		st.NeedsDecision = st.Reason != svc.Reason
	}
	taskSaysMore := b.problem.ID != "" && svc.Reason.ID != catalog.TaskMoveStalled && (b.problem.ID != catalog.TaskNodeGone || svc.Bad != "")
	if st.Reason.ID == "" || (!paused && taskSaysMore) {
		st.Reason = cmp.Or(b.problem, b.crashLoop, b.drift)
	}
	if !paused && rollout.Canary(*svc, b.target) {
		st.Canary = cmp.Or(b.deniedStep(), canaryStep(b.v, *st, *svc, b.target))
		if awaited.ID != "" {
			st.Canary.Message += "; "
			st.Canary = st.Canary.Quote(awaited)
		}
	}
	if st.Reason.ID == "" && svc.Halted != nil {
		st.Reason = *svc.Halted
	}
	st.Reason = cmp.Or(st.Reason, st.Canary)
}

func (b *statusBuilder) addAutoscale() {
	policy, scale, st := b.target.Autoscale, b.svc.Scale, &b.st
	if policy == nil {
		return
	}
	st.Autoscale = &ScaleStatus{}
	st.Autoscale.Min, st.Autoscale.Max = policy.Bounds()
	if scale != nil {
		st.Autoscale.Reason = scale.Reason
		if scale.Trouble != nil && st.Reason.ID == "" {
			st.Reason = *scale.Trouble
		}
	}
}

// notice returns information about a service that has no problem. It does not affect health.
func (b *statusBuilder) notice(spec *state.Spec, awaited state.Reason) (why state.Reason) {
	if b.st.Step == state.StepDone {
		why = partitionNotice(b.st, b.svc, b.target)
	}
	if b.st.Asleep {
		why = plan.Reasonf(catalog.AutoscaleAsleep, "asleep; the next request starts it")
	}
	if b.st.Desired == 0 && b.target.IsGlobal() && !b.svc.Removing {
		why = cmp.Or(why, nodes.ExplainNoEligibleNode(b.v, spec))
	}
	if b.svc.Step == state.StepUpdating {
		why = cmp.Or(why, drainingTask(b.v, b.st), awaited)
	}
	return cmp.Or(why, b.unhealthyRestart())
}

// unhealthyRestart returns a note if a task last restarted for its health check, which a busy program can fail too.
func (b *statusBuilder) unhealthyRestart() state.Reason {
	if b.st.Health != Healthy || b.target.Main().Probe != nil || !converge.RestartsUnhealthy(b.target) {
		return state.Reason{}
	}
	for i := range b.st.Tasks {
		if t := &b.st.Tasks[i]; t.Desired == state.DesiredRun && t.Report.Ended.ID == catalog.TaskUnhealthy {
			return plan.Reasonf(catalog.TaskUnhealthy, "task %d was restarted, because it failed its health check", t.Slot).
				Advise("if it was only busy, set `x-gitops: {restartUnhealthy: false}`")
		}
	}
	return state.Reason{}
}

// awaitedDependency returns the dependency that an unfinished rollout is waiting for, if any.
func (b *statusBuilder) awaitedDependency(stack *state.Stack) state.Reason {
	isUnfinished := b.svc.Step == state.StepUpdating && b.st.Updated < b.st.Desired
	if !isUnfinished || len(b.target.DependsOn) == 0 || stack.Applied == nil {
		return state.Reason{}
	}
	why := dependency.Stack{View: b.v, Stack: stack}.HoldReason(&b.svc, b.target)
	if why.ID == catalog.ReasonDependsOn {
		return why
	}
	return state.Reason{}
}

// drainingTask returns a reason if a rollout is waiting for a task's drain command.
func drainingTask(v *state.View, st ServiceStatus) state.Reason {
	for _, t := range st.Tasks {
		if d := v.ServiceSpec(t.Spec).Drain; t.Desired == state.DesiredStop && t.Report.Phase == state.PhaseStopping &&
			len(d.Command) > 0 {
			return plan.Reasonf(catalog.RolloutProgress, "%s is running its drain command, which may take up to %s", t.ID, d.Deadline)
		}
	}
	return state.Reason{}
}

// partitionNotice describes the tasks that a partition keeps on older versions, if any.
func partitionNotice(st ServiceStatus, svc state.Service, target *manifest.Service) state.Reason {
	n, what, rev := 0, "", manifest.Revision{}
	for _, t := range st.Tasks {
		if t.Desired != state.DesiredStop && t.Slot <= target.Partition && t.Spec != svc.Target {
			if n == 0 {
				what, rev = "the version of "+t.Revision.String(), t.Revision
			} else if t.Revision != rev {
				what = "older versions"
			}
			n++
		}
	}
	if n == 0 {
		return state.Reason{}
	}
	return plan.Reasonf(catalog.RolloutPartition, "%d of %s kept at %s (partition: %d)",
		n, state.Count(st.Desired, "task"), what, target.Partition)
}

// scheduleStatus fills in the status of a scheduled service. It is healthy unless a run is being
// retried or cannot start, or the last one failed or was missed.
func scheduleStatus(st *ServiceStatus, svc state.Service, sched *manifest.Schedule) {
	st.Schedule, st.Desired, st.Ready, st.Updated, st.Completed, st.Drifted = sched, 0, 0, 0, 0, 0
	if svc.Ticks != nil {
		st.Next = svc.Ticks.Next
	}
	st.Tasks = slices.Clone(st.Tasks)
	slices.SortFunc(st.Tasks, func(a, b TaskStatus) int { return cmp.Compare(a.Gen, b.Gen) })
	last := LastRun(st.Tasks)
	again := slices.IndexFunc(st.Tasks, func(t TaskStatus) bool {
		return t.Report.Failures > 0 && !t.Over() && t.Desired != state.DesiredStop && t.Report.Reason.ID != ""
	})
	waits := slices.IndexFunc(st.Tasks, func(t TaskStatus) bool {
		return t.Report.Retry && t.Report.Reason.ID != "" && !converge.HasBegun(t.Report) && t.Desired == state.DesiredRun
	})
	switch {
	case svc.Removing:
		st.worsen(Progressing)
	case plan.IsUnschedulable(svc.Reason), svc.Reason.ID == catalog.JobMissed:
		st.worsen(Degraded)
	case again >= 0:
		t := &st.Tasks[again]
		st.worsen(Degraded)
		st.Reason = plan.Reasonf(catalog.JobFailed, "run failed and will be retried: ").Quote(t.Report.Reason).
			Advise("see `gitopsctl job logs %s %d`", t.Key(), t.Gen)
	case waits >= 0:
		t := &st.Tasks[waits]
		st.worsen(Degraded)
		st.Reason = plan.Reasonf(t.Report.Reason.ID, "%s cannot start and will be retried: ", t.ID).Quote(t.Report.Reason)
		st.Reason.Cause = converge.Blame(t.ID, t.Report)
	case last != nil && jobs.HasRunFailed(last.Task, last.Report):
		st.worsen(Degraded)
		st.Reason = jobs.RunFailureReason(last.Report)
		if st.Reason.ID == catalog.JobFailed {
			st.Reason = st.Reason.Advise("see `gitopsctl job logs %s %d`", last.Key(), last.Gen)
		}
	}
}

// LastRun returns the newest finished run, or nil. The runs must be in order of creation.
func LastRun(runs []TaskStatus) *TaskStatus {
	for i := range slices.Backward(runs) {
		if t := &runs[i]; t.Report.HasFinished() && t.Desired != state.DesiredStop {
			return t
		}
	}
	return nil
}

// toWallTime converts a log time to wall time. The newest event has both, which gives the offset.
func toWallTime(v *state.View, at time.Time) time.Time {
	key, e, _ := v.Events.Last()
	if logged, ok := state.EventTime(key); ok && !e.Value.Time.IsZero() {
		return at.Add(e.Value.Time.Sub(logged))
	}
	return at
}

// deniedStep returns a reason if policy keeps a canary from updating further tasks, which no promotion changes.
func (b *statusBuilder) deniedStep() state.Reason {
	st := &b.st
	if st.Updated >= st.Desired || deployment.DenialOfRollout(lookup.Stack(b.v, st.Stack), &b.svc).ID == "" {
		return state.Reason{}
	}
	return plan.Reasonf(catalog.RolloutCanary, "%d of %d tasks run %s; policy holds the rollout",
		st.Updated, st.Desired, b.svc.Revision).
		Advise("push a version that it allows, or run `gitopsctl abort %s/%s` to roll back", st.Stack, st.Name)
}

// canaryStep describes the current step and what it waits for.
func canaryStep(v *state.View, st ServiceStatus, svc state.Service, target *manifest.Service) state.Reason {
	why := plan.Reasonf(catalog.RolloutCanary, "step %d of %d: %d of %d tasks run %s",
		svc.Stage+1, len(rollout.Steps(target)), st.Updated, st.Desired, svc.Revision)
	why.Message += describeShare(&svc, target, st.Tasks)
	until := rollout.PausedUntil(svc, target)
	told, waits := rollout.Analysis(svc, target)
	if told != "" {
		why.Message += "; " + told
	}
	hasKeptStep := !svc.StageAt.IsZero() && svc.StageAt.Before(svc.Started)
	switch {
	case svc.FormerStable != "" && svc.Unrotated.ID == "" || hasKeptStep && st.Updated == 0 && st.Desired > 0:
		why.Message += "; tasks are being replaced for a new secret"
	case target.BlueGreen != nil && rollout.Steps(target)[svc.Stage].Promote && slices.Contains(svc.Aside, svc.Target):
		return plan.Reasonf(catalog.RolloutPromote, "new version %s is ready and receives no traffic", svc.Revision).
			Advise("run `gitopsctl promote %s/%s` to switch, or abort to discard it", st.Stack, st.Name)
	case waits && slices.ContainsFunc(svc.Metrics, func(m state.Metric) bool { return m.IsFailing }):
		why.ID = catalog.RolloutCanaryFailing
		why = why.Advise("run `gitopsctl abort %s/%s` to roll back, or wait for more requests", st.Stack, st.Name)
	case rollout.Steps(target)[svc.Stage].Promote || waits:
		why.ID = catalog.RolloutPromote
		why = why.Advise("run `gitopsctl promote %s/%s` to continue, or abort to roll back", st.Stack, st.Name)
	case !until.IsZero():
		at := toWallTime(v, until).UTC().Format(plan.TimeLayout)
		older := func(t TaskStatus) bool { return t.Spec != svc.Target && t.Desired == state.DesiredRun }
		switch last := svc.Stage == len(rollout.Steps(target))-1 && target.BlueGreen != nil; {
		case !last:
			why.Message += "; next step at " + at
		case slices.ContainsFunc(st.Tasks, older):
			why.Message += "; the previous version is kept until " + at
		default: // the old tasks were drained
			why.Message += "; finishes at " + at
		}
	}
	return why
}

func serviceHealth(svc state.Service, st ServiceStatus) Health {
	moving := deployment.IsRollingOut(svc.Step)
	switch {
	case svc.Removing:
		return Progressing
	case st.Ready >= st.Desired && !moving && svc.Step != state.StepPaused:
		return Healthy
	case st.Ready >= st.Desired && svc.Step == state.StepPaused:
		return Degraded
	case moving && st.Reason.ID == "", moving && st.Ready >= st.Desired:
		return Progressing
	case moving && len(svc.Failed) == 0, !moving && isScalingOrMoving(svc, st):
		return Progressing
	case len(st.Tasks) == 0:
		return Missing
	}
	return Degraded
}

// isScalingOrMoving reports whether the only unready tasks are starting because of autoscaling or a
// move between nodes.
func isScalingOrMoving(svc state.Service, st ServiceStatus) bool {
	blocked := plan.IsUnschedulable(svc.Reason) || (st.Completed > 0 && st.Reason.ID != "")
	empty := len(st.Tasks) == 0 && st.Autoscale == nil
	if svc.Step != state.StepDone || blocked || empty {
		return false
	}
	return !slices.ContainsFunc(st.Tasks, func(t TaskStatus) bool {
		scaledUp := st.Autoscale != nil && t.Why.ID == catalog.TaskMissing
		asked := t.Why.ID == plan.ReasonRebalanced || t.Why.ID == plan.ReasonDisplaced || t.Why.ID == catalog.TaskCredentials || scaledUp
		// A reason in these states only describes progress.
		starting := t.Report.Health == state.HealthStarting || (t.Report.Phase == state.PhasePulling && !t.Report.Retry)
		untroubled := t.Report.Failures == 0 && (starting || t.Report.Reason.ID == "")
		fresh := t.Done.IsZero() && asked && untroubled
		return t.Desired != state.DesiredStop && !t.Report.Ready() && !fresh
	})
}

// describeShare adds the canary's share of a routed service's requests to its status.
func describeShare(svc *state.Service, target *manifest.Service, tasks []TaskStatus) string {
	serving := map[bool]int{} // by whether the task is a canary
	for i := range tasks {
		if t := &tasks[i]; t.Desired == state.DesiredRun && t.Report.Ready() {
			serving[t.Spec == svc.Target]++
		}
	}
	if percent, ok := rollout.Share(svc, target, serving[true], serving[false]); ok && len(target.Routes) > 0 {
		return fmt.Sprintf(", with %d%% of the requests", percent)
	}
	return ""
}

// addRotation adds the progress or the problem of a rotation to the status of a service.
func (b *statusBuilder) addRotation() {
	st := &b.st
	if why := b.svc.Unrotated; why.ID != "" {
		st.worsen(Degraded)
		if st.Step != state.StepPaused {
			st.Reason = why
		}
		return
	}
	if b.svc.FormerStable != "" && st.Health == Healthy {
		st.worsen(Progressing)
		st.Reason = plan.Reasonf(catalog.TaskCredentials, "its tasks are getting a new secret")
	}
	if !b.v.HasCredentials() {
		return
	}
	for i := 0; i < len(st.Tasks) && st.Health == Healthy; i++ {
		t := &st.Tasks[i]
		if t.Desired != state.DesiredRun || !t.Report.Running() {
			continue
		}
		spec := b.v.Specs.Ref(t.Spec)
		if spec != nil && !spec.Value.Service.Job() &&
			state.CredentialsOf(&t.Task, &t.Report) < b.v.CredentialNeedsOf(&spec.Value.Service).Newest {
			st.worsen(Progressing)
			st.Reason = plan.Reasonf(catalog.TaskCredentials, "its tasks are getting new credentials")
		}
	}
}
