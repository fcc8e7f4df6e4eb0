package ties

import (
	"time"

	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/builds"
	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/internal/nodes"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file orders a commit: on each network, new services start first, and jobs wait for the updates.

// listenWait is how long an update waits for a new service to listen. It may have no port.
const listenWait = 45 * time.Second

// AwaitedNewcomer returns the key of a new service that is starting on a network of an updated one, or "".
func (c *Checker) AwaitedNewcomer(s *state.Stack, updated *manifest.Service, now time.Time) string {
	if c.newcomers == nil {
		c.newcomers = []data.User{}
		for name := range c.View.Stacks.All() {
			c.addNewcomers(lookup.Stack(c.View, name), now)
		}
	}
	if slices.ContainsFunc(c.newcomers, func(n data.User) bool { return c.mayNeed(n, s, updated) }) {
		return ""
	}
	for _, n := range c.newcomers {
		other := lookup.Stack(c.View, n.Stack)
		isOfCommit := other.Source == s.Source && !deployment.StartOf(other).After(s.Outcome.Started.Add(time.Second))
		if isOfCommit && c.canCall(n.Spec, updated) {
			return state.ServiceKey(n.Stack, n.Spec.Name)
		}
	}
	return ""
}

func (c *Checker) canCall(a, b *manifest.Service) bool {
	if c.sight == nil && !change.MayShareMachine(a, b) {
		c.sight = c.View.OverlayNetworks()
	}
	return c.sight.CanCall(a, b)
}

// mayNeed reports whether a new service waits for an update: it depends on it, takes something from it, or comes after
// a job that waits for it.
func (c *Checker) mayNeed(n data.User, s *state.Stack, updated *manifest.Service) bool {
	own := lookup.Stack(c.View, n.Stack)
	release := c.releaseUnderWay(own)
	needs := []string{n.Spec.Name}
	if hooks := n.Declarations.Hooks; hooks != nil {
		needs = append(needs, hooks.PreDeploy)
	}
	needs = lookup.WithDependencies(c.View, release, needs...)
	for _, name := range needs[1:] {
		spec := c.View.FindSpec(release.Services[name])
		if RunsOnce(spec) && c.canCall(spec, updated) && c.isChanging(own, release, spec.Name) {
			return true
		}
	}
	isDeclared := slices.Contains(n.Declarations.DependsOn, s.Name) || n.Stack == s.Name && slices.Contains(needs, updated.Name)
	return isDeclared || change.MayHandOver(c.View, s, updated, n)
}

// addNewcomers adds the new services of a stack that are on their way. Waiting serves no purpose once a predecessor has
// stopped.
func (c *Checker) addNewcomers(s *state.Stack, now time.Time) {
	release := c.releaseUnderWay(s)
	if release == nil || c.hasStoppedPredecessor(s) || c.Check(s, false).Culprit != "" {
		return
	}
	for _, name := range change.Added(c.View, s, release) {
		spec := c.View.FindSpec(release.Services[name])
		if spec != nil && !spec.Job() && c.isStarting(s, release, spec, now) {
			c.newcomers = append(c.newcomers, data.User{Stack: s.Name, Declarations: &release.Stack, Spec: spec})
		}
	}
}

// isStarting reports whether a new service does not listen yet, and has met no obstacle, which an update may remove.
func (c *Checker) isStarting(s *state.Stack, release *state.Release, spec *manifest.Service, now time.Time) bool {
	key := state.ServiceKey(s.Name, spec.Name)
	e, isKnown := c.View.Services.Get(key)
	if !isKnown || e.Value.Target != release.Services[spec.Name] {
		return !RunsOnce(spec)
	}
	return e.Value.Step != state.StepPaused && slices.ContainsFunc(deployment.TasksOf(c.View, key), func(t rollout.Task) bool {
		r := &t.Report
		if t.Spec != e.Value.Target || r.HasEnded() || r.Failures > 0 || r.Retry || nodes.IsAbsent(c.View, t.Node) {
			return false
		}
		if !r.Running() {
			return true
		}
		if r.Sockets == nil || len(r.Sockets.Open) > 0 {
			return !r.Ready() && now.Before(t.Since.Add(listenWait))
		}
		hasPorts := func(f manifest.Frontend) bool { return len(f.Ports) > 0 }
		declaresPort := len(r.Exposed) > 0 || slices.ContainsFunc(spec.Frontends, hasPorts)
		mayListen := declaresPort || e.Value.Baseline != nil || s.Ties != nil || e.Value.Step != state.StepDone
		return mayListen && now.Before(t.Since.Add(listenWait))
	})
}

func (c *Checker) hasStoppedPredecessor(s *state.Stack) bool {
	hasStopped := func(stack string) bool { return lookup.HasService(c.View, stack, change.WasHandedOver) }
	return hasStopped(s.Name) || slices.ContainsFunc(lookup.Ties(s).Takes, hasStopped)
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
	return (hasNotBegun || deployment.IsRollingOut(svc.Step)) && !c.awaitsOperator(s, svc)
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
