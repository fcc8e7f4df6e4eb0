package answers

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/nodes"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Input is the input of [CheckRoutes].
type Input struct {
	View     *state.View
	Now      plan.Now
	Routed   *routes.Index
	Stack    *state.Stack
	Release  *state.Release            // the applied one
	Services map[string]*state.Service // as they will be after this plan
	Findings Findings
	// IsRollingOut reports whether a rollout of the stack is still in progress.
	IsRollingOut func() bool
}

// Result is the result of [CheckRoutes]. Down and Pruned are the new values of the stack's fields.
type Result struct {
	Answer // of ports and routes
	Blame  Blame
	Down   state.Reason
	Pruned time.Time
	// Reopens is set if the deployment got its outcome only because no client had used the route yet.
	Reopens bool
	Wake    time.Time // when to check again, or zero
}

// routeCheck is one run of CheckRoutes.
type routeCheck struct {
	Input
	clock
	outcome  *state.Outcome
	backends []taskChange // of other stacks, which count like the stack's own
	out      Result
}

// CheckRoutes checks a stack by the errors of its routes, and of the routes in front of it.
func CheckRoutes(s Input) Result {
	out := Result{Answer: s.Findings.Ports, Pruned: s.Stack.Pruned}
	if !s.Findings.HasRoutes && !awaitsAnswers(&s.Stack.Outcome) {
		return out
	}
	c := routeCheck{Input: s, clock: clock{now: s.Now.Log}, outcome: &s.Stack.Outcome, out: out}
	if s.Findings.HasRoutes {
		c.checkOwnRoutes()
	}
	if awaitsAnswers(c.outcome) && c.out.Down.ID == "" {
		c.backends = nil
		c.checkFrontends()
	}
	c.out.Wake = c.wake
	return c.out
}

func (c *routeCheck) isOpen() bool { return c.outcome.Kind == "" }

func (c *routeCheck) checkOwnRoutes() {
	c.awaitReports()
	e, isFound := c.newestFault()
	if !isFound {
		return
	}
	fault, was := e.Value, c.Stack.Down
	c.out.Blame.HasBroken = fault.HasAnswered && (c.beganInDeployment(fault) || deployment.IsUnrestored(c.Stack))
	c.out.Blame.OtherSuspects = c.otherSuspects(c.Stack, e)
	hasFailedBackend := c.addBackends(e)
	if !c.isFailing(e, was.ID != "") {
		return
	}
	c.out.Down = describeFault(fault)
	if was.ID != "" && was.Cause.Service == fault.Service {
		c.out.Down = was // new counts are no news
	}
	c.out.Failure = cmp.Or(c.out.Failure, c.out.Down)
	c.out.Reopens = c.endedWithoutRequests(e)

	tasks := c.lastChange()
	isUnexplained := tasks.areRunning && tasks.starting == nil && !hasFailedBackend
	// The errors of a caller can show before the stack's own. A stalled stack no longer waits for its backends.
	isFirstOwnFailure := was.ID == "" && e.At.Before(c.outcome.Ended.Add(AnswerWatch))
	followsCaller := isStalledByErrors(c.outcome) && isFirstOwnFailure && len(c.out.Blame.OtherSuspects) == 0
	mayRollBack := c.isOpen() || followsCaller || c.out.Reopens && c.outcome.Kind != state.Deployed
	c.out.Blame.IsBlamed = mayRollBack && c.out.Blame.HasBroken && isUnexplained
}

// awaitReports keeps a deployment open until the proxies have had time to report errors.
func (c *routeCheck) awaitReports() {
	if !c.isOpen() {
		return
	}
	if c.Findings.IsPruning && c.View.Format >= state.AnswersFormat {
		c.out.Pruned = c.now
	}
	hasJustPruned := !c.hasPassed(c.out.Pruned.Add(changeWatch))
	if hasJustPruned || c.hasJustUpdated() || c.wasJustInterrupted() {
		c.out.IsPending = true
	}
}

// pendUntil keeps the answer pending until a time. If it already is, that wait has its own end.
func (c *routeCheck) pendUntil(at time.Time) {
	if !c.out.IsPending {
		c.out.IsPending = !c.hasPassed(at)
	}
}

// isFailing reports whether errors have outlasted the changes of the stack's tasks. It keeps a deployment open while
// that is unknown.
func (c *routeCheck) isFailing(e state.Entry[state.RouteFault], wasFailing bool) bool {
	tasks := c.lastChange()
	keepsFailing := wasFailing && (tasks.areRunning || c.outcome.Reason.ID == plan.ReasonRouteErrors)
	isExplained := !tasks.areRunning || e.At.Before(tasks.changed.Add(reportDelay))
	isLasting := e.Value.Lasted >= errorSilence && e.Value.Failed >= minFailedRequests
	switch {
	case keepsFailing:
		return true
	case isExplained:
		return c.isOverdue(e, tasks)
	case isLasting && !e.At.Before(tasks.changed.Add(c.graceFor(e.Value, tasks.starting))):
		return true
	case c.isOpen():
		c.pendUntil(e.At.Add(errorSilence))
	}
	return false
}

// isOverdue reports whether errors that the stack's tasks explain have lasted too long. Until then it keeps the
// deployment open, because whether they end shows only a few seconds after all services run again.
func (c *routeCheck) isOverdue(e state.Entry[state.RouteFault], tasks taskChange) bool {
	if !c.isOpen() || !c.out.Blame.HasBroken {
		return false
	}
	if slices.ContainsFunc(c.Release.Names(), func(name string) bool { return c.planned(name).Hold != "" }) {
		c.out.IsPending = true
		return false
	}
	settled := tasks.changed
	if !tasks.areRunning {
		if e.Value.Lasted >= AnswerWatch && !c.IsRollingOut() {
			return true
		}
		settled = e.At
	}
	if !c.hasPassed(settled.Add(changeWatch)) {
		c.out.IsPending = true
	}
	return false
}

// planned returns a service of the stack, which is zero if it has not been decided.
func (c *routeCheck) planned(name string) *state.Service {
	if svc := c.Services[name]; svc != nil {
		return svc
	}
	return &state.Service{}
}

// hasJustUpdated reports whether an update has ended too recently for the proxies to report what the new tasks answer.
func (c *routeCheck) hasJustUpdated() bool {
	takesOver := c.Stack.Ties != nil && len(c.Stack.Ties.Takes) > 0
	return (c.Stack.Stable != nil || takesOver) && slices.ContainsFunc(c.Release.Names(), func(name string) bool {
		e := c.View.Services.Ref(state.ServiceKey(c.Stack.Name, name))
		if e == nil || e.Value.Started.Before(c.outcome.Started) || deployment.IsFailureHook(c.Release, name) {
			return false
		}
		isFailedJob := e.Value.Step == state.StepPaused && c.View.ServiceSpec(e.Value.Target).Job()
		return !isFailedJob && (e.Value.Step != state.StepDone || !c.hasPassed(e.At.Add(finalWatch)))
	})
}

// wasJustInterrupted reports whether errors may have gone unreported until a moment ago: the leader is new, or the record
// of a node has changed, as it does when its agent is lost or starts.
func (c *routeCheck) wasJustInterrupted() bool {
	limit := c.lastChange().changed.Add(watchLimit)
	isRecent := func(at time.Time) bool {
		return at.After(c.outcome.Started) && at.Before(limit) && !c.hasPassed(at.Add(errorSilence))
	}
	for _, node := range c.View.Nodes.All() {
		if isRecent(node.At) {
			return true
		}
	}
	return isRecent(c.Now.Led)
}

// graceFor returns how long after the last change of the stack's tasks a route may fail.
func (c *routeCheck) graceFor(fault state.RouteFault, starting *manifest.Service) time.Duration {
	grace := errorGrace
	if starting != nil {
		grace = startTime(starting)
	}
	if !fault.HasAnswered {
		grace = max(grace, c.openingTime(fault.Service))
	}
	if !fault.IsUnavailable || fault.IsProven {
		return grace
	}
	for _, t := range c.View.Tasks.Below(c.Stack.Name + "/") {
		spec := c.View.FindSpec(t.Value.Spec)
		if isNew := !t.Value.Made.Before(c.outcome.Started); isNew && spec != nil && !spec.Job() {
			grace = max(grace, warmUpTime(spec))
		}
	}
	return grace
}

// openingTime returns how long a service has to open the port of a route, or zero if no such port is closed.
func (c *routeCheck) openingTime(service string) time.Duration {
	svc := c.planned(service)
	spec := c.View.ServiceSpec(svc.Target)
	e, report, isClosed := findClosedRoute(c.View, state.ServiceKey(c.Stack.Name, service), svc.Target)
	switch {
	case !isClosed:
		return 0
	case converge.MayOpenLate(e.Port, svc.Baseline, report):
		return max(startTime(spec), spec.Update.Deadline.Std())
	}
	return startTime(spec)
}

// newestFault returns the fault with the latest errors since the applied revision began to roll out.
func (c *routeCheck) newestFault() (newest state.Entry[state.RouteFault], isFound bool) {
	for _, e := range trustedFaults(c.View, state.RouteFaults, c.Stack.Name) {
		spec := c.View.FindSpec(c.Release.Services[e.Value.Service])
		isChecked := spec != nil && !spec.IgnoresAnswers && !deployment.IsScaledToZero(c.planned(e.Value.Service), spec)
		if isChecked && !e.At.Before(c.outcome.Started) && e.At.After(newest.At) {
			newest = e
			isFound = true
		}
	}
	return newest, isFound
}

// taskChange describes the latest change of the tasks behind a route.
type taskChange struct {
	changed    time.Time
	starting   *manifest.Service // an updated service that does not listen on its ports yet, if any
	areRunning bool              // no service rolls out, is stopped or lacks a ready task
	areServing bool              // no service lacks a ready task
}

func (t *taskChange) advance(to time.Time) {
	if to.After(t.changed) {
		t.changed = to
	}
}

// lastChange returns the latest change of the tasks of the stack and its backends.
func (c *routeCheck) lastChange() taskChange {
	all := findChange(c.View, c.Stack, c.planned)
	all.advance(c.out.Pruned)
	for _, backend := range c.backends {
		all.advance(backend.changed)
		all.starting = cmp.Or(all.starting, backend.starting)
		all.areRunning = all.areRunning && backend.areRunning
	}
	return all
}

// changeOf returns the latest change of the tasks of a stored stack.
func changeOf(v *state.View, stack *state.Stack) taskChange {
	t := findChange(v, stack, func(name string) *state.Service {
		e, _ := v.Services.Get(state.ServiceKey(stack.Name, name))
		return &e.Value
	})
	t.advance(stack.Pruned)
	return t
}

func findChange(v *state.View, stack *state.Stack, service func(name string) *state.Service) taskChange {
	t := taskChange{changed: stack.Outcome.Started, areRunning: true, areServing: true}
	release := v.AppliedRelease(stack)
	if release == nil {
		return t
	}
	for _, name := range release.Names() {
		svc := service(name)
		spec := v.FindSpec(svc.Target)
		if spec == nil || spec.Job() || deployment.IsScaledToZero(svc, spec) {
			continue
		}
		isServing := false
		for id, e := range v.TasksOf(state.ServiceKey(stack.Name, name)) {
			r := v.Reports.Ref(id)
			isReady := r != nil && e.Value.Desired == state.DesiredRun && r.Value.Ready()
			if !isReady || nodes.IsAbsent(v, e.Value.Node) {
				continue
			}
			isServing = true
			if r.Value.MemoryKills == 0 { // each kill changes the report
				t.advance(r.At)
			}
			if isNew := !e.Value.Made.Before(stack.Outcome.Started); isNew && isOpening(svc.Baseline, r.Value.Sockets) {
				t.starting = spec
			}
		}
		t.areServing = t.areServing && isServing
		t.areRunning = t.areRunning && isServing && svc.Step == state.StepDone && svc.Hold == ""
	}
	return t
}

// isOpening reports whether a task listens on only some of the ports of its predecessors, and on no other.
func isOpening(before *state.Baseline, now *state.Sockets) bool {
	if now == nil {
		return false
	}
	if before == nil {
		return len(now.Open) == 0
	}
	wasOpen := func(port string) bool { return slices.Contains(before.Open, port) }
	return len(now.Open) < len(before.Open) && !slices.ContainsFunc(now.Loopback, wasOpen) &&
		!slices.ContainsFunc(now.Open, func(port string) bool { return !wasOpen(port) })
}

// ChangedStacks returns the stacks whose routes began or ceased to fail after an index, and those that may be behind
// them. While a route fails, these also depend on the changes of other stacks.
func ChangedStacks(v *state.View, after uint64, haveOthersChanged bool) (stacks []string) {
	keys, _ := v.Since(after, "records")
	for _, key := range keys {
		node, _ := state.RecordNode(key)
		if name, isFault := strings.CutPrefix(key, state.RouteFaults.OnNode(node).Key("")); isFault {
			stack, _, _ := strings.Cut(name, "/")
			stacks = append(stacks, stack)
		}
	}
	if len(stacks) == 0 && !(haveOthersChanged && hasFault(v)) {
		return nil
	}
	for name, e := range v.Stacks.All() {
		if awaitsAnswers(&e.Value.Outcome) || e.Value.Removing {
			stacks = append(stacks, name)
		}
	}
	return stacks
}

func hasFault(v *state.View) bool {
	for id := range v.Nodes.All() {
		for range state.RouteFaults.OnNode(id).All(v) {
			return true
		}
	}
	return false
}
