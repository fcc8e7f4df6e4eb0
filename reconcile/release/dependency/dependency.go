// Package dependency says what the rollout of a service has to wait for within its stack: the services that it depends
// on, their jobs, a snapshot, or a newer revision. Decisions, status and the restart command get the same answer.
package dependency

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Stack is what is known about the services of a stack.
type Stack struct {
	View  *state.View
	Stack *state.Stack

	// Only a decision knows the rest.
	Decided        map[string]*state.Service // the services decided so far; if nil, those of the log count
	Wanted         map[string]string         // specs of the applied release, by service
	Blocked        map[string]state.Reason   // why services keep their current spec
	AwaitsSnapshot bool
}

// HoldReason returns why running tasks of a service must not be replaced now: a manual pause, a policy denial, a
// dependency that is updating or stalled, or a newer revision that awaits its turn.
func (s Stack) HoldReason(svc *state.Service, target *manifest.Service) state.Reason {
	if svc.Halted != nil {
		return *svc.Halted
	}
	if s.AwaitsSnapshot {
		return deployment.SnapshotAwaited
	}
	stalled := deployment.DenialOfRollout(s.Stack, svc)
	for _, dep := range target.DependsOn {
		why := s.check(svc, target.Name, dep)
		if why.ID != "" && s.skipsForWithdrawal(svc, target.Name, dep) {
			continue
		}
		if why.ID == catalog.ReasonDependsOn {
			return why
		}
		stalled = cmp.Or(why, stalled)
	}
	want := s.Wanted[target.Name]
	isSuperseded := want != "" && want != svc.Target && svc.Target != svc.Stable
	if isSuperseded && stalled.ID == "" {
		return waitf("%s is superseded; waiting to deploy %s", svc.Revision, s.Stack.Applied.Revision)
	}
	return stalled
}

// skipsForWithdrawal reports whether a service withdraws an update without a dependency that may never finish.
func (s Stack) skipsForWithdrawal(svc *state.Service, name string, dep manifest.Dependency) bool {
	up := s.service(dep.Service)
	mayNeverFinish := s.View.ServiceSpec(up.Target).Job() || s.isParked(up)
	return mayNeverFinish && IsWithdrawal(s.View, state.ServiceKey(s.Stack.Name, name), svc, svc.Target)
}

// IsWithdrawal reports whether a spec takes back an unfinished update, such as a canary, while deployed tasks serve.
// Those show that the deployed version works without a further run of any job.
func IsWithdrawal(v *state.View, key string, svc *state.Service, spec string) bool {
	if spec != svc.Stable || v.ServiceSpec(spec).Job() {
		return false
	}
	tasks := deployment.TasksOf(v, key)
	serves := func(t rollout.Task) bool { return t.Desired == state.DesiredRun && t.Report.Ready() && t.Spec == spec }
	isWithdrawn := func(t rollout.Task) bool { return t.Desired != state.DesiredStop && t.Spec != spec }
	return slices.ContainsFunc(tasks, serves) && slices.ContainsFunc(tasks, isWithdrawn)
}

func waitf(format string, args ...any) state.Reason {
	return plan.Reasonf(catalog.ReasonDependsOn, format, args...)
}

func (s Stack) service(name string) *state.Service {
	if svc := s.Decided[name]; svc != nil {
		return svc
	}
	if e := s.View.Services.Ref(state.ServiceKey(s.Stack.Name, name)); e != nil && s.Decided == nil {
		return &e.Value
	}
	return &state.Service{}
}

// check returns why a service waits for one dependency, or why that has stalled.
func (s Stack) check(svc *state.Service, name string, dep manifest.Dependency) state.Reason {
	up := s.service(dep.Service)
	isRollingBack := svc.Step == state.StepRollback // a rollback waits for no update and no job
	isUpdating := up.Step == state.StepUpdating && !s.isScaledToZero(up)
	isMonitored := up.Step == state.StepMonitoring && !s.needsOnlyStart(dep, up)
	isBlocked := s.Blocked[dep.Service].ID != "" && svc.Target != svc.Stable
	isStuck := up.Step == state.StepPaused && s.Stack.Outcome.Kind == "" && !s.isMet(dep) // the deployment must end
	isSettled := s.isParked(up) || up.Step == state.StepDone && dep.Condition != manifest.Completed
	switch {
	case isBlocked && !isRollingBack:
		return waitf("waiting for %s to be updated", dep.Service)
	case isSettled && s.isOnlyRestarting(svc, name) && !isStuck:
		if !s.isMet(dep) { // the new task could not start
			return waitf("waiting for %s to be ready", dep.Service)
		}
	case up.Step == state.StepRollback, // the dependent may have to roll back too
		!isRollingBack && (isUpdating || isMonitored):
		return waitf("waiting for %s to be updated", dep.Service)
	case up.Step == state.StepPaused:
		return plan.PassOn(catalog.DependsOnFailed, "dependency "+dep.Service+" stalled: ", up.Reason)
	case dep.Condition == manifest.Completed && s.View.ServiceSpec(up.Target).Job():
		isRunning, failure := JobProgress(s.View, state.ServiceKey(s.Stack.Name, dep.Service), up)
		if isRunning && !isRollingBack {
			return waitf("waiting for %s to complete", dep.Service)
		}
		if failure != nil {
			return plan.PassOn(catalog.DependsOnFailed, "dependency "+dep.Service+" failed: ", *failure)
		}
	}
	return state.Reason{}
}

// isParked reports whether a rollout may not finish for a long time: it is stalled, paused, in a canary step, or has not
// begun.
func (s Stack) isParked(svc *state.Service) bool {
	if svc.Step == state.StepDone {
		return false
	}
	spec := s.View.FindSpec(svc.Target)
	if spec == nil || spec.Job() {
		return false
	}
	isPaused := svc.Step == state.StepPaused || svc.Halted != nil
	hasNotBegun := rollout.Waits(svc) && svc.Target != svc.Stable
	return isPaused || hasNotBegun || rollout.Canary(*svc, spec)
}

// isOnlyRestarting reports whether a service has tasks to replace with the spec that they already run.
func (s Stack) isOnlyRestarting(svc *state.Service, name string) bool {
	isRollingBack := svc.Step == state.StepRollback || svc.Step == state.StepPaused && svc.Bad != ""
	if svc.Target != svc.Stable || isRollingBack {
		return false
	}
	for _, t := range s.View.TasksOf(state.ServiceKey(s.Stack.Name, name)) {
		if t.Value.Desired == state.DesiredRun && t.Value.Restart < svc.Restart && t.Value.Spec == svc.Target {
			return true
		}
	}
	return false
}

// isScaledToZero reports whether autoscaling has removed all tasks. Dependents do not wait for such a service.
func (s Stack) isScaledToZero(svc *state.Service) bool {
	spec := s.View.FindSpec(svc.Target)
	return spec != nil && (spec.Autoscale != nil || svc.IsAsleep()) && svc.Replicas(spec) == 0
}

// needsOnlyStart reports whether a dependency is a job that only has to start, not to complete.
func (s Stack) needsOnlyStart(dep manifest.Dependency, job *state.Service) bool {
	return dep.Condition != manifest.Completed && s.View.ServiceSpec(job.Target).Job()
}

// isMet reports whether a node would start a task that has this dependency.
func (s Stack) isMet(dep manifest.Dependency) bool {
	spec := manifest.Service{DependsOn: []manifest.Dependency{dep}}
	return gate(s.View, &state.Task{Stack: s.Stack.Name}, &spec).ID == ""
}

// GateOf returns what in its own stack keeps a task from starting, according to the log.
func GateOf(v *state.View, t *state.Task) state.Reason {
	if spec := v.FindSpec(t.Spec); spec != nil {
		return gate(v, t, spec)
	}
	return state.Reason{}
}

func gate(v *state.View, t *state.Task, spec *manifest.Service) state.Reason {
	return converge.GateInStack(v, *t, spec, loggedReports(v))
}

func loggedReports(v *state.View) func(state.Task) state.Report {
	return func(t state.Task) state.Report { return *lookup.Report(v, t.ID) }
}

// GateOfUpdate returns what would keep a new version of a service from starting, according to the log. Other stacks
// count unless one of them is being deployed, because it may be waiting for a port of the old version.
func GateOfUpdate(v *state.View, stack string, target *manifest.Service) state.Reason {
	t := state.Task{Stack: stack}
	isDeploying := func(other string) bool { return deployment.IsOpen(lookup.Stack(v, other)) }
	if slices.ContainsFunc(lookup.Applied(v, stack).Stack.DependsOn, isDeploying) {
		return gate(v, &t, target)
	}
	return converge.Gate(v, t, target, loggedReports(v))
}

// JobProgress reports whether a task of a job is still running, and otherwise why one failed, if any did.
func JobProgress(v *state.View, key string, svc *state.Service) (isRunning bool, failure *state.Reason) {
	isGlobal := v.ServiceSpec(svc.Target).IsGlobal()
	for id, t := range v.TasksOf(key) {
		r, _ := v.Reports.Get(id)
		switch {
		case t.Value.Desired == state.DesiredStop, t.Value.Spec != svc.Target, t.Value.Restart < svc.Restart:
		case isGlobal && nodes.IsAbsent(v, t.Value.Node): // a global job does not wait for lost nodes
		case !r.Value.HasFinished():
			return true, nil
		case r.Value.Phase == state.PhaseFailed:
			failure = &r.Value.Reason
		}
	}
	return false, failure
}
