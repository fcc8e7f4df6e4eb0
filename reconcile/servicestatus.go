package reconcile

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ReasonStopped is given when a task that is not a job exited with code 0 and is not restarted.
const ReasonStopped = "task.stopped"

// statusBuilder assembles the status of one service.
type statusBuilder struct {
	v      *state.View
	svc    state.Service
	target *manifest.Service
	st     ServiceStatus

	problem, drift state.Reason // of the first task that has one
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
		svc = state.Service{Target: wanted, Revision: stack.Applied.Revision, Step: state.StepUpdating}
		if stack.Outcome.Kind == state.Stalled {
			svc.Step, svc.Reason = state.StepPaused, stack.Outcome.Reason
		}
	}
	if rollout.Waits(&svc) { // the stored reason may be stale, so it is derived again
		svc.Reason = state.Reason{}
	}
	b := statusBuilder{v: v, svc: svc}
	st := &b.st
	*st = ServiceStatus{Name: name, Stack: stack.Name, Step: svc.Step, Revision: svc.Revision, Bad: svc.BadRevision, Reason: svc.Reason}
	spec := v.Specs.Ref(svc.Target)
	if spec == nil {
		st.Health = Progressing
		return *st
	}
	b.target = &spec.Value.Service
	st.Mode, st.Desired, st.Image = b.target.Mode, Desired(v, stack.Name, &spec.Value), b.target.Main().Image
	for _, p := range b.target.Ports {
		if p.Published == 0 {
			p.Published = svc.Ports[converge.PortName(p)]
		}
		st.Ports = append(st.Ports, p)
	}
	b.addTasks(key)
	if b.target.Schedule != nil {
		scheduleStatus(st, svc, b.target.Schedule)
		return *st
	}
	awaited := awaitedBy(v, stack, *st, svc, b.target)
	b.chooseReason(key, awaited)
	pending := wanted != svc.Target && wanted != svc.Bad && stack.Outcome.Kind == ""
	if pending && st.Step == state.StepDone {
		st.Step = state.StepUpdating
	}
	b.addAutoscale()
	satisfied := *st
	satisfied.Ready += b.oneShots
	st.Health = serviceHealth(svc, satisfied)
	if st.Reason.ID == "" {
		st.Reason = b.notice(&spec.Value, awaited)
	}
	return *st
}

// addTasks lists the tasks of the service and counts the current ones.
func (b *statusBuilder) addTasks(key string) {
	v, runs := b.v, runsOf(b.v, key, b.target)
	for id, t := range v.TasksOf(key) {
		r, _ := v.Reports.Get(id)
		node, _ := v.Nodes.Get(t.Value.Node)
		if r.Value.Phase == state.PhaseRunning && r.At.Before(node.Value.Booted) {
			r.Value.Phase, r.Value.Health = state.PhaseWaiting, state.HealthUnknown
			r.Value.Reason = reasonf(converge.ReasonLost, "its node rebooted and has not reported on it yet")
		}
		nodeLost := node.Version == 0 || node.Value.Gone != nil || cutOff(v, t.Value.Node)
		if nodeLost {
			r.Value = unknown(r.Value, reasonf(ReasonNodeGone, "state unknown: it is on %s", absence(v, t.Value.Node)))
		}
		ts := TaskStatus{Task: t.Value, Report: r.Value, NodeName: nodeName(v, t.Value.Node), Since: r.At}
		if spec := v.Specs.Ref(t.Value.Spec); spec != nil {
			ts.Image = spec.Value.Service.Main().Image
		}
		ts.Earlier = runs.earlier(t.Value, r.Value)
		b.st.Tasks = append(b.st.Tasks, ts)
		switch absent := isAbsentNode(node); {
		case ts.Earlier:
		case ts.Desired == state.DesiredStop:
			if nodeLost && b.svc.Removing {
				b.problem = reasonf(ReasonNodeGone, "removal is waiting for %s on %s", id, absence(v, ts.Node))
			}
		case absent && everywhere(b.target): // Desired does not count this node either
		default:
			b.countTask(&ts)
		}
	}
}

func isAbsentNode(e state.Entry[state.Node]) bool { return e.Version == 0 || e.Value.Gone != nil }

// countTask adds a task that should run to the counters.
func (b *statusBuilder) countTask(t *TaskStatus) {
	svc, st := &b.svc, &b.st
	standsIn := svc.Instead != "" && t.Spec == svc.Instead
	if (t.Spec == svc.Target || standsIn) && t.Slot != b.updatedSlot {
		b.updatedSlot = t.Slot
		st.Updated++
	}
	complete := t.Report.Phase == state.PhaseComplete
	if complete || standsIn {
		st.Completed++
	}
	if len(t.Report.Drift) > 0 {
		if st.Drifted++; st.Drifted == 1 {
			why := converge.DriftReason(t.Report.Drift)
			b.drift = reasonf(why.ID, "task %d: %s", t.Slot, why.Message)
		}
	}
	exited := complete && !b.target.Job()
	ready := standsIn || (t.Report.Ready() && t.Desired == state.DesiredRun)
	switch {
	case exited && wasServer(t, b.target):
		b.addProblem(t, reasonf(ReasonStopped, "exited with code 0 and is not restarted; run `gitopsctl restart %s`, "+
			"or set `deploy.mode: replicated-job` if it is meant to exit", t.Key()))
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

// wasServer reports whether a task that exited was expected to keep running. Compose files do not
// mark one-shot commands, so a task counts as a server if it publishes a port, has a health check,
// or outlived the monitor period.
func wasServer(t *TaskStatus, spec *manifest.Service) bool {
	c := spec.Main()
	probed := c.Probe != nil || c.Readiness != nil
	checked := probed || (c.Health != nil && !c.Health.Disabled)
	outlivedMonitor := !t.Done.IsZero() && t.Since.After(t.Done.Add(spec.Update.Monitor.Std()))
	return len(spec.Ports) > 0 || checked || outlivedMonitor
}

// addProblem records why a task is not ready.
func (b *statusBuilder) addProblem(t *TaskStatus, why state.Reason) {
	if why.ID == "" && t.Why.ID == ReasonNodeGone {
		why = t.Why
	}
	if why.ID == "" {
		return
	}
	stored := b.svc.Reason
	causedPause := b.svc.Step == state.StepPaused && !rollout.Awaits(stored) && stored.Task(t.Stack) == t.ID
	if causedPause && !strings.Contains(stored.Message, why.Message) { // the failure has changed since
		b.st.Reason = reasonf(why.ID, "%s: %s", t.ID, why.Message)
	}
	b.problem = cmp.Or(b.problem, reasonf(why.ID, "task %d: %s", t.Slot, why.Message))
}

// chooseReason selects the most useful explanation of the service's state.
func (b *statusBuilder) chooseReason(key string, awaited state.Reason) {
	svc, st := &b.svc, &b.st
	paused := svc.Step == state.StepPaused
	if paused && st.Reason == svc.Reason {
		st.Reason = explainPause(b.v, key, svc)
	}
	taskSaysMore := b.problem.ID != "" && (b.problem.ID != ReasonNodeGone || svc.Bad != "")
	if st.Reason.ID == "" || (!paused && taskSaysMore) {
		st.Reason = cmp.Or(b.problem, b.drift)
	}
	if !paused && rollout.Canary(*svc, b.target) {
		st.Canary = canaryStep(b.v, *st, *svc, b.target)
		if awaited.ID != "" {
			st.Canary.Message += "; " + awaited.Message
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
		why = keptBack(b.st, b.svc, b.target)
	}
	if b.st.Desired == 0 && everywhere(b.target) && !b.svc.Removing {
		why = cmp.Or(why, nowhere(b.v, spec))
	}
	if b.svc.Step == state.StepUpdating {
		why = cmp.Or(why, drains(b.v, b.st), awaited)
	}
	return why
}
