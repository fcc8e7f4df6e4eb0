package converge

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/compat/sentence"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// reportFunc returns the current report of a task.
type reportFunc = func(state.Task) state.Report

// Gated reports whether a reason was produced by [Gate].
func Gated(why state.Reason) bool { return why.Is(catalog.ClassGate) }

// OfStack reports whether a reason produced by [Gate] is about another stack.
func OfStack(why state.Reason) bool {
	return why.ID == catalog.StackOrder || why.ID == catalog.DependsOnFailed && why.IsOfOtherStack()
}

// dependencyFailed passes the problem of a dependency on, with its cause.
func dependencyFailed(code state.CauseCode, dependency string, problem state.Reason) state.Reason {
	why := problem.Restate("%s, which it depends on, %s", dependency, problem.Message)
	why.ID, why.Cause.Code = catalog.DependsOnFailed, code
	return why
}

// Gate returns the reason why a task cannot start yet, or an empty reason if it can. It implements
// Compose's depends_on and dependsOn between stacks, and is evaluated before every start, so services
// come back in order after a reboot. One task is enough to meet a condition, except that a job is
// complete only when all tasks of its last run are. report must return the node's own observation for
// local tasks and the replicated report for others. A task of a superseded revision never starts.
// Nodes use [Gates], which also bounds the waits of a deployed version.
func Gate(v *state.View, t state.Task, spec *manifest.Service, report reportFunc) state.Reason {
	if why := GateInStack(v, t, spec, report); why.ID != "" {
		return why
	}
	return gateOfStacks(v, t, report)
}

// GateInStack is the part of [Gate] that is about the task's own stack.
func GateInStack(v *state.View, t state.Task, spec *manifest.Service, report reportFunc) state.Reason {
	if why := gateOfRevision(v, t, spec, report); why.ID != "" {
		return why
	}
	ran := isDeployed(v, &t)
	for _, dep := range spec.DependsOn {
		if dep.Condition == manifest.Completed && ran { // a later version of the job does not undo its completion
			continue
		}
		if r := waitsFor(v, t.Stack, dep, t.Node, report); r.ID != "" {
			return r
		}
	}
	return state.Reason{}
}

// isDeployed reports whether a task has its service's stable spec, or one that has been ready in its slot.
func isDeployed(v *state.View, t *state.Task) bool {
	return !t.Done.IsZero() || t.Why.ID == catalog.TaskCredentials || t.Spec != "" && t.Spec == lookup.Service(v, t.Key()).Stable
}

// awaitedStacks returns the stacks that one depends on, without the earlier waves on nodes that are away.
func awaitedStacks(v *state.View, stack string) []string {
	own := &lookup.Applied(v, stack).Stack
	return slices.DeleteFunc(slices.Clone(own.DependsOn), func(other string) bool {
		node := own.WaveNodes[other]
		return node != "" && !v.HasReachableNode(node)
	})
}

// gateOfStacks is the part of [Gate] that is about other stacks.
func gateOfStacks(v *state.View, t state.Task, report reportFunc) state.Reason {
	for _, other := range awaitedStacks(v, t.Stack) {
		o, ok := v.Stacks.Get(other)
		if !ok {
			return plan.Reasonf(catalog.StackOrder, "waits for stack %s, which does not exist", other)
		}
		r := plan.Reasonf(catalog.StackOrder, "waits for stack %s to be deployed", other)
		if o.Value.Stable != nil {
			r = waitsForStack(v, other, o.Value.Stable.Release, t.Node, report)
		} else if ties := o.Value.Ties; ties != nil && ties.IsReady && o.Value.Applied != nil { // it may wait for this one
			r = waitsForStack(v, other, o.Value.Applied.Release, t.Node, report)
		}
		if r.ID != "" {
			if why := stallReason(o.Value); why.ID != "" {
				return dependencyFailed(state.CauseOtherStack, sentence.OtherStack+other, state.Reason{}.Quote(why))
			}
			return r
		}
	}
	return state.Reason{}
}

// stallReason returns the reason why a stack cannot recover by itself: it stalled or was never
// admitted.
func stallReason(s state.Stack) state.Reason {
	switch {
	case s.Applied == nil && s.Wanted.Decision != state.DecisionAccepted && len(s.Wanted.Reasons) > 0:
		return plan.Reasonf(s.Wanted.Reasons[0].ID, "is %s: ", s.Wanted.Decision).Quote(s.Wanted.Reasons[0])
	case s.Applied != nil && s.Outcome.Kind == state.Stalled:
		return state.Reason{ID: s.Outcome.Reason.ID, Message: "stalled: "}.Quote(s.Outcome.Reason)
	}
	return state.Reason{}
}

// waitsForStack requires one ready task of each service in another stack's stable release.
func waitsForStack(v *state.View, stack, release, node string, report reportFunc) state.Reason {
	for _, dep := range dependenciesOn(lookup.ReleaseByHash(v, release)) {
		if r := waitsFor(v, stack, dep, node, report); r.ID != "" {
			return waitsForServiceOf(stack, dep.Service)
		}
	}
	return state.Reason{}
}

func waitsForServiceOf(stack, service string) state.Reason {
	return plan.Reasonf(catalog.StackOrder, "waits for stack %s: %s is not ready yet", stack, service)
}

// dependenciesOn returns what it means to depend on a whole release. A failure hook is not part of its health.
func dependenciesOn(release *state.Release) (all []manifest.Dependency) {
	hooks := release.Stack.Hooks
	for _, name := range release.Names() {
		if hooks == nil || name != hooks.OnFailure {
			all = append(all, manifest.Dependency{Service: name, Condition: manifest.Healthy, Optional: true})
		}
	}
	return all
}

// waitsFor returns the reason why a dependency is not met, or an empty reason if it is.
func waitsFor(v *state.View, stack string, dep manifest.Dependency, node string, report reportFunc) state.Reason {
	svc, ok := v.Services.Get(state.ServiceKey(stack, dep.Service))
	spec, _ := v.Specs.Get(svc.Value.Target)
	scaledToZero := spec.Version > 0 && svc.Value.Replicas(&spec.Value.Service) == 0
	switch {
	case !ok && dep.Optional:
		return state.Reason{}
	case !ok:
		return dependencyFailed(state.CauseOwnStack, dep.Service, state.Reason{Message: "does not exist"})
	case spec.Value.Service.Schedule != nil: // scheduled jobs are not waited for
		return state.Reason{}
	case scaledToZero && spec.Value.Service.Mode == manifest.Replicated: // as in Compose: there is nothing to wait for
		return state.Reason{}
	case svc.Value.Instead != "" && dep.Condition == manifest.Completed: // rolled back to a completed version
		return state.Reason{}
	}
	var failed state.Reason
	job := dep.Condition == manifest.Completed && spec.Value.Service.Job()
	completed := svc.Value.Step == state.StepDone // otherwise more tasks may follow
	hasTasks := false                             // a job's tasks are deleted with their node
	for _, t := range v.TasksOf(state.ServiceKey(stack, dep.Service)) {
		r := report(t.Value)
		n, _ := v.Nodes.Get(t.Value.Node)
		if n.Value.Gone != nil && t.Value.Node != node && r.Phase != state.PhaseComplete {
			continue // the report is stale
		}
		if t.Value.Desired != state.DesiredRun {
			continue
		}
		hasTasks = true
		isEarlierRun := t.Value.Spec != svc.Value.Target || t.Value.Restart < svc.Value.Restart
		if dep.Condition == manifest.Completed && isEarlierRun {
			continue
		}
		var met bool
		switch dep.Condition {
		case manifest.Completed:
			met = r.Phase == state.PhaseComplete
		case manifest.Healthy:
			met = r.Ready()
		default:
			met = r.Running() || r.Phase == state.PhaseComplete
		}
		if met && !job {
			return state.Reason{}
		}
		completed = completed && met
		if r.Phase == state.PhaseFailed {
			failed = r.Reason
		}
	}
	if completed && (job || (!hasTasks && spec.Value.Service.Job())) {
		return state.Reason{}
	}
	// A failed task may still be replaced while the rollout is in progress.
	switch step := svc.Value.Step; {
	case step == state.StepPaused:
		why := svc.Value.Reason
		return dependencyFailed(state.CauseOwnStack, dep.Service, why.Restate("stalled: %s", why.Message))
	case step == state.StepDone && failed.ID != "":
		return dependencyFailed(state.CauseOwnStack, dep.Service, failed.Restate("failed: %s", failed.Message))
	}
	return plan.Reasonf(catalog.DependsOnWaiting, "waits for %s (%s)", dep.Service, dep.Condition)
}
