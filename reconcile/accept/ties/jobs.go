package ties

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/builds"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file owns the waits that concern jobs. A job runs after the updates of its commit on its networks, and a service
// with data is not updated under a job that has just begun.

// JobWait returns why a service must not begin because of those rules, and until when at the latest. The reason is zero
// if it may begin.
func (c *Checker) JobWait(s *state.Stack, user data.User, now time.Time) (why state.Reason, until time.Time) {
	if job, until := c.runningJob(s, user.Spec, now); job != "" {
		return plan.Reasonf(catalog.StackWaiting, "%s waits until %s has run", user.Spec.Name, job), until
	}
	until = s.Outcome.Started.Add(user.Spec.Update.Deadline.Std())
	if !RunsOnce(user.Spec) || !now.Before(until) {
		return why, until
	}
	if server := c.awaitedServer(s, user); server != "" {
		why = plan.Reasonf(catalog.StackWaiting, "%s waits until %s is deployed", user.Spec.Name, server)
	}
	return why, until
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

// awaitedServer returns the key of a service that changes with a job, on one of its networks, or "". It skips the
// services that may themselves be waiting for the job.
func (c *Checker) awaitedServer(s *state.Stack, job data.User) string {
	for _, server := range c.changingServers() {
		isOwn := server.Stack == s.Name
		// As under Compose, a new stack starts all at once, except for the order that it declares.
		hasDeclaredOrder := isOwn && (len(job.Spec.DependsOn) > 0 || s.Stable == nil)
		isRelated := lookup.Stack(c.View, server.Stack).Source == s.Source && c.canCall(job.Spec, server.Spec)
		isOff := isRelated && !isOwn && nodes.IsServiceOff(c.View, server.Key())
		if isRelated && !isOff && !hasDeclaredOrder && !change.MayAwaitJob(server, job) {
			return server.Key()
		}
	}
	return ""
}

// jobWait is how long after its start a job delays the services that it may use. A longer one must not hold up others.
const jobWait = time.Minute

// runningJob is the converse of awaitedServer. It returns the key of a job that another stack began before the
// update of a service with data on its networks, and when that wait ends at the latest.
func (c *Checker) runningJob(s *state.Stack, server *manifest.Service, now time.Time) (key string, until time.Time) {
	e := c.View.Services.Ref(state.ServiceKey(s.Name, server.Name))
	if e == nil || server.Job() || len(data.Mounts(&c.View.AppliedRelease(s).Stack, server, nil)) == 0 {
		return "", until
	}
	for _, key := range c.runningJobs() {
		job := &c.View.Services.Ref(key).Value
		until = job.Started.Add(jobWait)
		isEarlier := job.Started.Before(s.Outcome.Started) && now.Before(until)
		isOfOtherStack := lookup.StackName(key) != s.Name && lookup.Stack(c.View, lookup.StackName(key)).Source == s.Source
		if isEarlier && isOfOtherStack && c.canCall(c.View.ServiceSpec(job.Target), server) {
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
			spec := c.View.FindSpec(e.Value.Target)
			isWaiting := deployment.IsOneTimeJob(spec) && rollout.Waits(&e.Value)
			if deployment.IsRollingOut(e.Value.Step) && RunsOnce(spec) && !isWaiting && !nodes.IsServiceOff(c.View, key) {
				c.jobs = append(c.jobs, key)
			}
		}
	}
	return c.jobs
}

// changingServers lists the services that are being updated and wait for no job and no operator, and those
// that an operation on their volumes has interrupted.
func (c *Checker) changingServers() []data.User {
	if c.changing != nil {
		return c.changing
	}
	c.changing = []data.User{}
	for name := range c.View.Stacks.All() {
		s := lookup.Stack(c.View, name)
		c.changing = append(c.changing, c.interruptedServers(s)...)
		applied := c.releaseUnderWay(s)
		if applied == nil || c.Check(s, false).IsHeld || slices.ContainsFunc(applied.Stack.DependsOn, c.isUndeployed) {
			continue
		}
		for _, spec := range lookup.Specs(c.View, applied) {
			if !spec.Job() && !RunsOnce(spec) && c.isChanging(s, applied, spec.Name) && !c.awaitsJob(s, applied, spec.Name) {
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
	case wanted != nil && (c.MayResume(s) || builds.IsBuilding(s) || deployment.HasChangedSinceRevert(s)):
		return &wanted.Value
	case s.Outcome.Kind == "" && !change.IsKept(s):
		return c.View.AppliedRelease(s)
	}
	return nil
}

func (c *Checker) isUndeployed(stack string) bool { return lookup.Stack(c.View, stack).Stable == nil }

func (c *Checker) isChanging(s *state.Stack, applied *state.Release, service string) bool {
	svc, want := lookup.Service(c.View, state.ServiceKey(s.Name, service)), applied.Services[service]
	hasNotBegun := svc.Target != want && svc.Bad != want || change.WasHandedOver(svc)
	return (hasNotBegun || deployment.IsRollingOut(svc.Step)) && !c.awaitsOperator(svc) && !deployment.IsStopped(c.View, s.Name, service)
}

// awaitsJob reports whether the update of a service comes after a job.
func (c *Checker) awaitsJob(s *state.Stack, applied *state.Release, service string) bool {
	isPendingJob := func(name string) bool {
		e, _ := c.View.Services.Get(state.ServiceKey(s.Name, name))
		isDone := e.Value.Target == applied.Services[name] && e.Value.Step == state.StepDone
		return RunsOnce(c.View.FindSpec(applied.Services[name])) && !isDone
	}
	awaitsHook := applied.Stack.Hooks != nil && isPendingJob(applied.Stack.Hooks.PreDeploy)
	return awaitsHook || slices.ContainsFunc(lookup.WithDependencies(c.View, applied, service), isPendingJob)
}
