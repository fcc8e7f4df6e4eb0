package reconcile

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file includes the answers of a stack's routes in its outcome. It works on the whole stack, because the service
// that breaks a route is often not the one that has it.

// AnswerWatch is how long after a deployment the first errors of its routes still count against it.
const AnswerWatch = 10 * time.Minute

const (
	errorGrace   = 15 * time.Second // errors may last this long after the stack's tasks last changed
	errorSilence = 10 * time.Second // without further errors for this long, the clients have left
	changeWatch  = 5 * time.Second  // like the monitor period of an update
	finalWatch   = 3 * time.Second  // after the last old task has gone, which may have answered until then
	reportDelay  = time.Second      // between an error and its record, during a deployment
)

// watchLimit is how long after the stack's tasks last changed something outside it may extend the watch, such as an agent
// that keeps restarting.
const watchLimit = time.Minute

// minFailedRequests is the number of errors in a row that can fail a deployment.
const minFailedRequests = 5

// answers is what clients get from a stack, apart from its rollouts.
type answers struct {
	hasRoutes bool
	// isPruning is set if this plan removes a service or scales it to zero. Another one may still call it.
	isPruning bool
	isPending bool         // it is too early to say that the revision works
	failure   state.Reason // it does not
	hasBroken bool         // a route that worked before this deployment has errors
	isBlamed  bool         // they justify a rollback
	// otherSuspects are the stacks that were also changing when the errors began.
	otherSuspects []string
	backends      []*stackRun // those of them whose changes count like the stack's own
}

// checkRoutes adds the errors that the proxies have seen to s.answers, and sets the stack's Down.
func (s *stackRun) checkRoutes() {
	o, was := &s.next.Outcome, s.next.Down
	s.next.Down = state.Reason{}
	if s.dry != nil {
		return
	}
	if !s.answers.hasRoutes {
		s.checkFrontends()
		return
	}
	s.awaitReports()
	e, found := s.newestRouteFault()
	if !found {
		return
	}
	fault := e.Value
	s.answers.hasBroken = fault.HasAnswered && (s.beganInDeployment(fault) || deployment.IsUnrestored(&s.next))
	s.answers.otherSuspects = s.otherSuspects(&s.next, e)
	hasFailedBackend := s.awaitBackends()
	if !s.isFailing(e, was.ID != "") {
		return
	}
	why := describeFault(fault)
	if was.ID != "" && was.Cause.Service == fault.Service {
		why = was // new counts are no news
	}
	s.next.Down = why
	s.answers.failure = cmp.Or(s.answers.failure, why)
	wasDeployed := o.Kind == state.Deployed
	if s.endedWithoutRequests(e) {
		deployment.Transition(o, deployment.Result{}, s.now.Log)
	}
	_, starting, isRunning := s.lastChange()
	isUnexplained := isRunning && starting == nil && !hasFailedBackend
	s.answers.isBlamed = o.Kind == "" && !wasDeployed && s.answers.hasBroken && isUnexplained
}

// awaitReports keeps a deployment open until the proxies have had time to report errors.
func (s *stackRun) awaitReports() {
	if s.next.Outcome.Kind != "" {
		return
	}
	if s.answers.isPruning && s.v.Format >= state.AnswersFormat {
		s.next.Pruned = s.now.Log
	}
	if !s.hasPassed(s.next.Pruned.Add(changeWatch)) || s.hasJustUpdated() || s.wasJustInterrupted() {
		s.answers.isPending = true
	}
}

// isFailing reports whether errors have outlasted the changes of the stack's tasks. It keeps a deployment open while
// that is unknown.
func (s *stackRun) isFailing(e state.Entry[state.RouteFault], wasFailing bool) bool {
	o := &s.next.Outcome
	settled, starting, isRunning := s.lastChange()
	isLasting := e.Value.Lasted >= errorSilence && e.Value.Failed >= minFailedRequests
	switch {
	case wasFailing && (isRunning || o.Reason.ID == ReasonRouteErrors):
	case !isRunning || e.At.Before(settled.Add(reportDelay)): // the errors have an explanation
		// Whether they end shows only a few seconds after all services run again.
		isHeld := slices.ContainsFunc(s.names, func(name string) bool { return s.plannedService(name).Hold != "" })
		if !isRunning {
			settled = e.At
		}
		isAwaited := o.Kind == "" && s.answers.hasBroken
		isOverdue := !isRunning && !isHeld && e.Value.Lasted >= AnswerWatch
		if isAwaited && isOverdue && !s.collectResults().pending {
			return true
		}
		if isAwaited && (isHeld || !s.hasPassed(settled.Add(changeWatch))) {
			s.answers.isPending = true
		}
		return false
	case !isLasting || e.At.Before(settled.Add(s.graceFor(e.Value, starting))):
		s.answers.isPending = s.answers.isPending || o.Kind == "" && !s.hasPassed(e.At.Add(errorSilence))
		return false
	}
	return true
}

// hasJustUpdated reports whether an update has ended too recently for the proxies to report what the new tasks answer.
func (s *stackRun) hasJustUpdated() bool {
	return s.next.Stable != nil && slices.ContainsFunc(s.names, func(name string) bool {
		e := s.v.Services.Ref(state.ServiceKey(s.name, name))
		if e == nil || e.Value.Started.Before(s.next.Outcome.Started) || s.isFailureHook(name) {
			return false
		}
		return e.Value.Step != state.StepDone || !s.hasPassed(e.At.Add(finalWatch))
	})
}

// wasJustInterrupted reports whether errors may have gone unreported until a moment ago: the leader is new, or the record
// of a node has changed, as it does when its agent is lost or starts.
func (s *stackRun) wasJustInterrupted() bool {
	settled, _, _ := s.lastChange()
	isRecent := func(at time.Time) bool {
		return at.After(s.next.Outcome.Started) && at.Before(settled.Add(watchLimit)) && !s.hasPassed(at.Add(errorSilence))
	}
	for _, node := range s.v.Nodes.All() {
		if isRecent(node.At) {
			return true
		}
	}
	return isRecent(s.now.Led)
}

// graceFor returns how long after the last change of the stack's tasks a route may fail.
func (s *stackRun) graceFor(fault state.RouteFault, starting *manifest.Service) time.Duration {
	grace := errorGrace
	if starting != nil {
		grace = startTime(starting)
	}
	if !fault.IsUnavailable || fault.IsProven {
		return grace
	}
	for _, t := range s.v.Tasks.Below(s.name + "/") {
		spec := s.index().spec(t.Value.Spec)
		if spec != nil && !spec.Job() && !t.Value.Made.Before(s.next.Outcome.Started) {
			grace = max(grace, warmUpTime(spec))
		}
	}
	return grace
}

// warmUpTime returns how long a new task may answer 503.
func warmUpTime(spec *manifest.Service) time.Duration {
	longest := normalStartTime
	for _, c := range spec.Containers {
		if c.Health != nil {
			longest = max(longest, c.Health.StartPeriod.Std())
		}
		for _, p := range []*manifest.Probe{c.Probe, c.Readiness, c.Startup} {
			if p != nil {
				longest = max(longest, p.Timing.StartPeriod.Std())
			}
		}
	}
	return longest
}

// endedWithoutRequests reports whether the deployment got its result only because no client had used the route yet.
func (s *stackRun) endedWithoutRequests(e state.Entry[state.RouteFault]) bool {
	o := s.next.Outcome
	if e.Value.IsProven || !s.beganInDeployment(e.Value) || !e.At.Before(o.Ended.Add(AnswerWatch)) {
		return false
	}
	isPartial := o.Kind == state.RolledBack && s.answers.hasBroken && len(deployment.StillNew(s.v, &s.next)) > 0
	return (o.Kind == state.Deployed || isPartial) && !s.hasNewerBackend()
}

// beganInDeployment reports whether errors began in the applied revision, or in an unfinished one that it replaced.
func (s *stackRun) beganInDeployment(fault state.RouteFault) bool {
	for _, o := range s.next.History {
		if o.Kind != state.Superseded {
			break
		}
		if fault.Deployment.Equal(o.Started) {
			return true
		}
	}
	return fault.Deployment.Equal(s.next.Outcome.Started)
}

// newestRouteFault returns the fault with the latest errors since the applied revision began to roll out.
func (s *stackRun) newestRouteFault() (newest state.Entry[state.RouteFault], found bool) {
	for _, e := range trustedFaults(s.v, state.RouteFaults, s.name) {
		spec := s.index().spec(s.release.Services[e.Value.Service])
		isChecked := spec != nil && !spec.IgnoresAnswers && !deployment.IsScaledToZero(s.plannedService(e.Value.Service), spec)
		if isChecked && !e.At.Before(s.next.Outcome.Started) && e.At.After(newest.At) {
			newest, found = e, true
		}
	}
	return newest, found
}

// lastChange returns when the stack's tasks last changed, and the spec of an updated service that does not listen on
// its ports yet, if any. isRunning is false while a service rolls out, is stopped or lacks a ready task.
func (s *stackRun) lastChange() (at time.Time, starting *manifest.Service, isRunning bool) {
	at = s.next.Outcome.Started
	advance := func(to time.Time) {
		if to.After(at) {
			at = to
		}
	}
	advance(s.next.Pruned)
	for _, backend := range s.answers.backends {
		changed, opening, isUp := backend.lastChange()
		advance(changed)
		starting = cmp.Or(starting, opening)
		if !isUp {
			return at, nil, false
		}
	}
	for _, name := range s.names {
		svc := s.plannedService(name)
		spec := s.index().spec(svc.Target)
		if spec == nil || spec.Job() || deployment.IsScaledToZero(svc, spec) {
			continue
		}
		isServing := false
		for id, t := range s.v.TasksOf(state.ServiceKey(s.name, name)) {
			r := s.v.Reports.Ref(id)
			if r == nil || t.Value.Desired != state.DesiredRun || !r.Value.Ready() || s.isNodeAbsent(t.Value.Node) {
				continue
			}
			isServing = true
			if r.Value.MemoryKills == 0 { // each kill changes the report
				advance(r.At)
			}
			if isOpening(svc.Baseline, r.Value.Sockets) && !t.Value.Made.Before(s.next.Outcome.Started) {
				starting = spec
			}
		}
		if !isServing || svc.Step != state.StepDone || svc.Hold != "" {
			return at, nil, false
		}
	}
	return at, starting, true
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

// explainUnanswered adds the next step to the reason of a revision that stalls because clients get no answers.
func (s *stackRun) explainUnanswered(rolledBack *state.Service) state.Reason {
	why, stable := s.answers.failure, s.rollbackRelease()
	if why.ID != ReasonRouteErrors {
		return why
	}
	kept := deployment.StillNew(s.v, &s.next)
	if deployment.IsUnrestored(&s.next) || rolledBack != nil && len(kept) == 0 {
		return why.Restate("%s, even after the rollback, so the cause may be outside the stack", why.Message).
			Advise("%s, and run `gitopsctl retry %s` once it answers", state.TraitsOf(why.ID).Next(s.name), s.name)
	}
	if rolledBack != nil {
		why.Message += " after a partial rollback (" + rolledBack.Reason.Message + "); still new: " + state.ListSome(kept)
	}
	if s.answers.isBlamed && stable != nil && s.rollbackObstacle(s.changeSince(stable)) != "" {
		why.Message += "; not rolled back, because " + s.rollbackObstacle(s.changeSince(stable))
	}
	if others := s.answers.otherSuspects; len(others) > 0 { // no command for one stack is known to help
		why.Message += "; also changed at that time: " + state.ListSome(others)
		return why.Advise("see `gitopsctl logs STACK` for each of these stacks, and correct or revert their changes")
	}
	return why.Advise("%s", deployment.AdviseOnErrors(&s.next))
}

// stacksWithChangedRouteFaults returns the stacks whose routes began or ceased to fail after an index, and those
// that may be behind them.
func stacksWithChangedRouteFaults(v *state.View, after uint64) (stacks []string) {
	keys, _ := v.Since(after, "records")
	for _, key := range keys {
		node, _ := state.RecordNode(key)
		if name, isFault := strings.CutPrefix(key, state.RouteFaults.OnNode(node).Key("")); isFault {
			stack, _, _ := strings.Cut(name, "/")
			stacks = append(stacks, stack)
		}
	}
	if len(stacks) == 0 {
		return nil
	}
	for name, e := range v.Stacks.All() {
		if awaitsAnswers(&e.Value.Outcome) {
			stacks = append(stacks, name)
		}
	}
	return stacks
}
