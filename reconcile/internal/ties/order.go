package ties

import (
	"time"

	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the services that the update of a caller or a job waits for.

// AwaitedCallee returns the key of a new service that a caller's update waits for, or "", and whether it has failed.
// The wait serves no purpose once the callee's predecessor has stopped.
func (c *Checker) AwaitedCallee(s *state.Stack, caller string) (key string, hasFailed bool) {
	if s.Ties == nil || s.Pinned != nil {
		return "", false
	}
	for _, key := range s.Ties.Calls[caller] {
		e, isKnown := c.View.Services.Get(key)
		stack := c.stack(stackOf(key))
		isUp := isKnown && e.Value.Step == state.StepDone && !e.Value.Removing && !change.WasHandedOver(&e.Value)
		if !isUp && change.MayBeWanted(c.View, stack, key) && c.standingOf(stack.Name) != landed && !c.hasStoppedPredecessor(stack) {
			return key, e.Value.Step == state.StepPaused
		}
	}
	return "", false
}

// listenWait is how long a caller waits for a new service to listen. It may have no port, and be mentioned by chance.
const listenWait = 45 * time.Second

// OpeningCallee returns the key of a new service that a caller needs and that listens on no port yet, or "". Its own
// rollout does not wait for that, because it has no earlier version to compare with.
func (c *Checker) OpeningCallee(s *state.Stack, caller string, now time.Time) string {
	if s.Ties == nil || s.Pinned != nil {
		return ""
	}
	for _, key := range s.Ties.Calls[caller] {
		for id, t := range c.View.TasksOf(key) {
			r, _ := c.View.Reports.Get(id)
			isClosed := r.Value.Running() && r.Value.Sockets != nil && len(r.Value.Sockets.Open) == 0
			isNew := now.Before(t.Value.Done.Add(listenWait))
			if isClosed && isNew && !c.hasStoppedPredecessor(c.stack(stackOf(key))) {
				return key
			}
		}
	}
	return ""
}

// CalleesUp returns since when the new callees of a service have been ready, given that the old ones have stopped. It is
// zero otherwise, and while a job runs whose result the service may need.
func (c *Checker) CalleesUp(s *state.Stack, caller string) (up time.Time) {
	if s.Ties == nil || s.Pinned != nil {
		return up
	}
	isTakenOver := false
	for _, key := range s.Ties.Calls[caller] {
		e := c.View.Services.Ref(key)
		if e == nil || e.Value.Step != state.StepDone {
			return time.Time{}
		}
		isTakenOver = isTakenOver || c.hasStoppedPredecessor(c.stack(stackOf(key)))
		for _, t := range c.View.TasksOf(key) {
			if t.Value.Done.After(up) {
				up = t.Value.Done
			}
		}
	}
	isOfSource := func(job string) bool { return c.stack(stackOf(job)).Source == s.Source }
	if !isTakenOver || slices.ContainsFunc(c.runningJobs(), isOfSource) {
		return time.Time{}
	}
	return up
}

func (c *Checker) hasStoppedPredecessor(s *state.Stack) bool {
	stacks := []string{s.Name}
	if s.Ties != nil {
		stacks = append(stacks, s.Ties.Takes...)
	}
	for _, name := range stacks {
		for _, e := range c.View.Services.Below(name + "/") {
			if change.WasHandedOver(&e.Value) {
				return true
			}
		}
	}
	return false
}

// RunsOnce reports whether a service, which may be nil, is a job without a schedule, or looks like one: it is never
// restarted, and nothing shows that it serves.
func RunsOnce(spec *manifest.Service) bool {
	if spec == nil || spec.Job() {
		return deployment.IsOneTimeJob(spec)
	}
	isChecked := spec.Main().Health != nil || spec.Main().Probe != nil
	return spec.Restart.Condition == manifest.RestartNever && len(spec.Ports)+len(spec.Routes) == 0 && !isChecked
}

// AwaitedServer returns the key of a service that changes with a job, on one of its networks, or "". It skips the
// services that may themselves be waiting for the job.
func (c *Checker) AwaitedServer(s *state.Stack, job data.User) string {
	for _, server := range c.changingServers() {
		isOwn := server.Stack == s.Name
		// As under Compose, a new stack starts all at once, except for the order that it declares.
		hasDeclaredOrder := isOwn && (len(job.Spec.DependsOn) > 0 || s.Stable == nil)
		isRelated := c.stack(server.Stack).Source == s.Source && change.SharesNetwork(job.Spec, server.Spec)
		if isRelated && !hasDeclaredOrder && !change.MayAwaitJob(server, job) {
			return state.ServiceKey(server.Stack, server.Spec.Name)
		}
	}
	return ""
}

// jobWait is how long after its start a job delays the services that it may use. A longer one must not hold up others.
const jobWait = time.Minute

// RunningJob is the converse of [Checker.AwaitedServer]. It returns the key of a job that another stack began before the
// update of a service with data on its networks, and when that wait ends at the latest.
func (c *Checker) RunningJob(s *state.Stack, server *manifest.Service, now time.Time) (key string, until time.Time) {
	e := c.View.Services.Ref(state.ServiceKey(s.Name, server.Name))
	if e == nil || server.Job() || len(data.Mounts(&c.View.AppliedRelease(s).Stack, server, nil)) == 0 {
		return "", until
	}
	for _, key := range c.runningJobs() {
		job := &c.View.Services.Ref(key).Value
		until = job.Started.Add(jobWait)
		isEarlier := job.Started.Before(s.Outcome.Started) && now.Before(until)
		isOfOtherStack := stackOf(key) != s.Name && c.stack(stackOf(key)).Source == s.Source
		if isEarlier && isOfOtherStack && change.SharesNetwork(c.View.ServiceSpec(job.Target), server) {
			return key, until
		}
	}
	return "", until
}

// runningJobs lists the jobs that unfinished deployments have begun.
func (c *Checker) runningJobs() []string {
	if c.jobs != nil {
		return c.jobs
	}
	c.jobs = []string{}
	for name, stack := range c.View.Stacks.All() {
		if stack.Value.Outcome.Kind != "" {
			continue
		}
		for key, e := range c.View.Services.Below(name + "/") {
			if deployment.IsRollingOut(e.Value.Step) && RunsOnce(c.View.FindSpec(e.Value.Target)) {
				c.jobs = append(c.jobs, key)
			}
		}
	}
	return c.jobs
}

// changingServers lists the services that are being updated and wait for no job, no callee and no operator, and those
// that an operation on their volumes has interrupted.
func (c *Checker) changingServers() []data.User {
	if c.changing != nil {
		return c.changing
	}
	c.changing = []data.User{}
	for name := range c.View.Stacks.All() {
		s := c.stack(name)
		c.changing = append(c.changing, c.interruptedServers(s)...)
		applied := c.releaseUnderWay(s)
		if applied == nil || c.Check(s, false).IsHeld || slices.ContainsFunc(applied.Stack.DependsOn, c.isUndeployed) {
			continue
		}
		waits := map[string]bool{}
		for _, service := range applied.Names() {
			spec := c.View.FindSpec(applied.Services[service])
			if spec != nil && !spec.Job() && !RunsOnce(spec) && c.isChanging(s, applied, service) && !c.waits(s, applied, spec, waits) {
				c.changing = append(c.changing, data.User{Stack: name, Declarations: &applied.Stack, Spec: spec})
			}
		}
	}
	return c.changing
}

func (c *Checker) interruptedServers(s *state.Stack) (all []data.User) {
	applied := c.View.AppliedRelease(s)
	if applied == nil {
		return nil
	}
	for _, e := range c.View.Services.Below(s.Name + "/") {
		if spec := c.View.FindSpec(e.Value.Target); deployment.IsInterrupted(c.View, s, &e.Value) && !spec.Job() && !RunsOnce(spec) {
			all = append(all, data.User{Stack: s.Name, Declarations: &applied.Stack, Spec: spec})
		}
	}
	return all
}

// releaseUnderWay returns the release that a stack deploys, or is about to continue with, or nil.
func (c *Checker) releaseUnderWay(s *state.Stack) *state.Release {
	switch wanted := c.View.Releases.Ref(s.Wanted.Release); {
	case s.Removing:
	case wanted != nil && (c.MayResume(s) || deployment.HasChangedSinceRevert(s)):
		return &wanted.Value
	case s.Outcome.Kind == "":
		return c.View.AppliedRelease(s)
	}
	return nil
}

func (c *Checker) isUndeployed(stack string) bool { return c.stack(stack).Stable == nil }

func (c *Checker) isChanging(s *state.Stack, applied *state.Release, service string) bool {
	e, _ := c.View.Services.Get(state.ServiceKey(s.Name, service))
	svc, want := &e.Value, applied.Services[service]
	hasNotBegun := svc.Target != want && svc.Bad != want
	return (hasNotBegun || deployment.IsRollingOut(svc.Step)) && !c.awaitsOperator(s, svc)
}

// waits reports whether the update of a service comes after a job or a callee. known has the results so far.
func (c *Checker) waits(s *state.Stack, applied *state.Release, spec *manifest.Service, known map[string]bool) bool {
	if result, isKnown := known[spec.Name]; isKnown {
		return result
	}
	isPendingJob := func(name string) bool {
		e, _ := c.View.Services.Get(state.ServiceKey(s.Name, name))
		isDone := e.Value.Target == applied.Services[name] && e.Value.Step == state.StepDone
		return RunsOnce(c.View.FindSpec(applied.Services[name])) && !isDone
	}
	result := s.Ties != nil && len(s.Ties.Calls[spec.Name]) > 0
	if hooks := applied.Stack.Hooks; hooks != nil && hooks.PreDeploy != "" {
		result = result || isPendingJob(hooks.PreDeploy)
	}
	known[spec.Name] = result
	for _, d := range spec.DependsOn {
		dependency := c.View.FindSpec(applied.Services[d.Service])
		result = result || isPendingJob(d.Service) || dependency != nil && c.waits(s, applied, dependency, known)
	}
	known[spec.Name] = result
	return result
}
