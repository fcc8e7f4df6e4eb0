package converge

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/compat/sentence"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file restarts joined services (network_mode: service:NAME) and the containers of a pod on their own. Their task
// keeps its attempt. It stays ready meanwhile, so that the other containers still get traffic, unless it is a pod.

// JoinedRequest is what operators have requested for a joined service.
type JoinedRequest struct {
	Restart uint64 `json:"restart,omitzero"` // counts restarts and starts; other containers are recreated
	Stopped bool   `json:"stopped,omitzero"`
	Why     string `json:"why,omitempty"` // of the stop
}

// JoinedRequests are named STACK/SERVICE.
const JoinedRequests state.Records[JoinedRequest] = "joined"

func init() { state.Declare(JoinedRequests) }

// FindHost returns the target spec of the service in whose tasks a joined service runs, or nil.
func FindHost(v *state.View, stack, joined string) *manifest.Service {
	if v.Services.Ref(state.ServiceKey(stack, joined)) != nil {
		return nil
	}
	for _, e := range v.Services.Below(stack + "/") {
		if spec := v.Specs.Ref(e.Value.Target); spec != nil && spec.Value.Service.Container(joined) != nil {
			return &spec.Value.Service
		}
	}
	return nil
}

// CheckJoined returns an error unless a joined service of host can be stopped and restarted by itself.
func CheckJoined(stack string, host *manifest.Service, joined string) error {
	if !RestartsAlone(host, joined) {
		return fmt.Errorf("%s/%s starts and stops only with its task, because it is an init container, part of a job, "+
			"or shares its namespaces; use %s/%s instead", stack, joined, stack, host.Name)
	}
	return nil
}

func isOptional(spec *manifest.Service, name string) bool {
	own := spec.Container(name)
	return own != nil && own.Optional
}

// RestartsAlone reports whether a container can be recreated while the rest of its task runs.
func RestartsAlone(spec *manifest.Service, name string) bool {
	own := spec.Container(name)
	if own == nil || own.InitContainer || own.SharesIPC || spec.Job() {
		return false
	}
	isOther := func(c manifest.Container) bool { return c.Name != name && !c.InitContainer }
	if own == spec.Main() && !(spec.IsPod() && slices.ContainsFunc(spec.Containers, isOther)) {
		return false
	}
	return !slices.ContainsFunc(spec.Containers, func(c manifest.Container) bool { return c.PIDFrom.Container == name })
}

// separateJoined moves the joined services that are down from cur to apart. A missing one gets an entry without an ID.
func (p *taskPlanner) separateJoined() {
	spec := &p.a.Spec
	p.apart = nil
	if len(spec.Containers) < 2 {
		return
	}
	var main Container
	if c := p.container(spec.Main().Name); c != nil {
		main = *c
	}
	hasStarted := main.isLive() || main.Phase == Exited
	continues := main.isLive() // the attempt
	if spec.IsPod() {
		continues = slices.ContainsFunc(p.cur, func(c Container) bool { return c.isLive() && !c.Init })
		hasStarted = continues && (main.Phase != Created || main.Renewals > 0)
	}
	for _, own := range spec.Containers {
		c, request := p.container(own.Name), p.a.Joined[own.Name]
		switch {
		case !RestartsAlone(spec, own.Name):
		case c == nil:
			if continues && hasStarted {
				p.apart = append(p.apart, Container{Name: own.Name})
			}
		case c.isLive() || c.Fenced || c.Phase == Lost:
		case request.Stopped:
			p.apart = append(p.apart, *c)
		case !hasStarted || p.isAwaited(own.Name):
		case c.Phase == Exited || c.Renewals > 0 || c.Request != request.Restart:
			p.apart = append(p.apart, *c)
		}
	}
	p.cur = slices.DeleteFunc(p.cur, func(c Container) bool { return p.findApart(c.Name) != nil })
}

func (p *taskPlanner) findApart(name string) *Container { return findContainer(p.apart, name) }

// isAwaited reports whether a container that has not had its first start depends on the named one.
func (p *taskPlanner) isAwaited(name string) bool {
	return slices.ContainsFunc(p.cur, func(c Container) bool {
		own := p.a.Spec.Container(c.Name)
		waits := own != nil && c.Phase == Created && c.Renewals == 0 && !p.a.Joined[c.Name].Stopped
		return waits && lookup.DependsOn(own.DependsOn, name)
	})
}

// planJoined stops or renews at most one joined service of a running task, and reports those that are down.
func (p *taskPlanner) planJoined(rep *state.Report) {
	var failures, stopped, stops []string
	next := "" // of the first failure that has one
	podCause := state.CauseJoined
	p.planRenewals(rep)
	for _, own := range p.a.Spec.Containers {
		c := cmp.Or(p.findApart(own.Name), p.container(own.Name))
		if c == nil || !RestartsAlone(&p.a.Spec, own.Name) {
			continue
		}
		switch request := p.a.Joined[own.Name]; {
		case request.Stopped && c.isLive():
			p.emitJoined(Stop, Action{Attempt: rep.Attempt, Containers: []string{c.ID}})
		case request.Stopped:
			stopped = append(stopped, own.Name)
			stops = append(stops, sentence.Stopped(own.Name, cmp.Or(request.Why, "stopped")))
		case p.awaitsRenewal(own.Name):
		case c.ID == "" || c.Phase == Created || c.Request != request.Restart:
			if t := p.mem.Trouble; t != nil {
				failures = append(failures, own.Name+" cannot start: "+t.Reason.Message)
			}
			p.renew(rep, c, 1, "")
		case own.Optional:
			if c.Phase == Exited {
				p.planJoinedExit(rep, c, cmp.Or(own.Restart, &p.a.Spec.Restart))
			}
		case c.Phase == Exited:
			if problem := p.planJoinedExit(rep, c, cmp.Or(own.Restart, &p.a.Spec.Restart)); problem.Message != "" {
				failures = append(failures, problem.Message)
				next = cmp.Or(next, problem.Next)
				podCause = cmp.Or(problem.Cause.Code, podCause)
			}
		case p.a.Spec.IsPod() && p.mem.Beside[own.Name] == state.HealthUnhealthy:
			why, _ := p.mem.checkError(own.Name)
			failures = append(failures, strings.TrimSuffix(own.Name+" fails its liveness probe: "+why, ": "))
			p.renewUnhealthy(rep, c)
		case p.failsCheck(own.Name):
			why, _ := p.mem.checkError(own.Name)
			failures = append(failures, strings.TrimSuffix(own.Name+" fails its health check: "+why, ": "))
		default:
			if problem := p.describeRenewals(rep, c); problem != "" {
				failures = append(failures, problem)
			}
		}
	}
	isPodDown := p.a.Spec.IsPod() && (len(p.apart) > 0 || p.isRenewing())
	if isPodDown && len(stopped) == 0 {
		rep.Health = p.healthWhileDown(rep.Attempt)
	}
	switch {
	case p.a.Spec.IsPod() && len(failures) > 0 && (isPodDown || rep.Reason.ID == ""):
		rep.Reason = state.Reason{ID: catalog.TaskCrashLoop, Message: "has a failing container: " + strings.Join(failures, ", and ")}
		rep.Reason.Cause.Code = podCause
		rep.Reason.Next = next
	case rep.Reason.ID != "" || !rep.Ready():
	case len(failures) > 0:
		rep.Reason = state.Reason{ID: catalog.TaskCrashLoop, Message: sentence.JoinedFailure + strings.Join(failures, ", and ")}
		rep.Reason.Cause.Code = state.CauseJoined
		rep.Reason.Next = next
	case len(stopped) > 0:
		rep.Reason, rep.Stopped = state.Reason{ID: catalog.TaskJoinedStopped, Message: strings.Join(stops, "; ")}, stopped
	}
}

// healthWhileDown returns the health of a pod that lacks a container.
func (p *taskPlanner) healthWhileDown(attempt int) state.Health {
	last := &p.a.Last
	if wasReady := last.Ready() || last.Health == state.HealthUnready; last.Attempt == attempt && wasReady {
		return state.HealthUnready
	}
	return state.HealthStarting
}

func (p *taskPlanner) isRenewing() bool {
	n := len(p.out.Actions)
	return n > 0 && p.out.Actions[n-1].Task == p.a.ID && p.out.Actions[n-1].Verb == Renew
}

// renewUnhealthy replaces a container of a pod that fails its liveness probe. The probe's timing paces that.
func (p *taskPlanner) renewUnhealthy(rep *state.Report, c *Container) {
	rep.Failures = max(rep.Failures, c.Failures+1)
	renewals := c.Renewals + 1
	if p.in.Now.Sub(c.Started) >= StreakEnds {
		renewals = 1
	}
	why, _ := p.mem.checkError(c.Name)
	if c.Name == p.a.Spec.Main().Name {
		why, _ = p.mem.checkError("")
	}
	p.renew(rep, c, renewals, strings.TrimSuffix("failed its liveness probe: "+why, ": "))
}

// OwesStopReport reports whether a task's report would say that a joined service is stopped, but does not yet. The
// report of a task that is not ready, or has another problem, never says so.
func OwesStopReport(rep state.Report, joined string) bool {
	if rep.Reason.ID == catalog.TaskJoinedStopped {
		return !rep.HasStopped(joined)
	}
	return rep.Ready() && rep.Reason.ID == ""
}

func (p *taskPlanner) failsCheck(name string) bool {
	_, neverPassed := p.mem.checkError(name)
	return p.mem.Beside[name] == state.HealthUnhealthy || p.mem.Beside[name] == state.HealthStarting && neverPassed
}

// awaitedCheck returns a joined service whose health check has no verdict yet, while the attempt has never been
// ready. A failing check does not hold the task back, because its other services must get traffic. A pod waits for
// each startup probe, also after a restart.
func (p *taskPlanner) awaitedCheck(attempt int) string {
	last, isPod := &p.a.Last, p.a.Spec.IsPod()
	hasStarted := last.Attempt == attempt && last.Health != state.HealthStarting && last.Phase == state.PhaseRunning
	if hasStarted && (!isPod || last.Ready()) {
		return ""
	}
	for _, c := range p.cur {
		isUndecided := p.mem.Beside[c.Name] == state.HealthStarting && (isPod || !p.failsCheck(c.Name))
		if isUndecided && RestartsAlone(&p.a.Spec, c.Name) && !isOptional(&p.a.Spec, c.Name) {
			return c.Name
		}
	}
	return ""
}

// planJoinedExit applies a restart policy to a joined service that has exited. It describes the problem, if any.
func (p *taskPlanner) planJoinedExit(rep *state.Report, c *Container, policy *manifest.RestartPolicy) state.Reason {
	isFailure, problem := c.ExitCode != 0 || c.OOM, fmt.Sprintf("%s exited with code %d", c.Name, c.ExitCode)
	if c.OOM {
		problem = c.Name + " ran out of memory"
	} else if c.KilledFor != "" {
		problem = c.Name + " was killed by a runtime rule for running " + c.KilledFor
	}
	if c.Name == p.a.Spec.Main().Name {
		rep.ExitCode = c.ExitCode
	}
	if isFailure && !isOptional(&p.a.Spec, c.Name) {
		rep.Failures = max(rep.Failures, c.Failures+1)
	}
	renewals, ran := c.Renewals+1, c.Exited.Sub(c.Started)
	resetAfter := cmp.Or(policy.Window.Std(), StreakEnds)
	if !isFailure && policy.MaxAttempts == 0 {
		resetAfter = usefulRun
	}
	if !c.Started.IsZero() && ran >= resetAfter {
		renewals = 1
	}
	switch {
	case !isFailure && policy.Condition != manifest.RestartAny:
		return state.Reason{}
	case policy.Condition == manifest.RestartNever || policy.MaxAttempts > 0 && renewals > policy.MaxAttempts:
		return plan.Reasonf(catalog.TaskExited, "%s and is not restarted", problem).
			Advise("run `gitopsctl restart %s/%s`", p.a.Stack, c.Name)
	}
	wait := p.restartDelay(c.ID, cmp.Or(policy.Delay, manifest.DefaultDelay), renewals-1, p.countShortRuns(c))
	if at := c.Exited.Add(wait); p.in.Now.Before(at) && !p.isInFuture(c.Exited) && wait > 0 {
		p.out.wake(at)
		why := plan.Reasonf(catalog.TaskExited, "%s; restart %d is delayed by %s", problem, renewals, wait.Round(time.Second/10))
		why.Cause.Code = state.CauseBackoff
		return why
	}
	failure := ""
	if isFailure {
		failure = strings.TrimPrefix(problem, c.Name+" ")
	}
	if p.renew(rep, c, renewals, failure); !isFailure && renewals == 1 {
		return state.Reason{}
	}
	return plan.Reasonf(catalog.TaskExited, "%s", problem)
}

// countShortRuns returns [Renewal.shortRuns] for a container that is about to be renewed.
func (p *taskPlanner) countShortRuns(c *Container) int {
	if c.Phase != Exited || c.hadUsefulRun() {
		return 0
	}
	return p.mem.Renewed[c.Name].shortRuns + 1
}

// renew recreates a container. failure is for [Renewal.Why].
func (p *taskPlanner) renew(rep *state.Report, c *Container, renewals int, failure string) {
	if p.a.Spec.Exclusive && !p.in.Now.Before(p.a.Lease) {
		return
	}
	action := Action{Attempt: rep.Attempt, Streak: p.cur[0].Streak, Failures: rep.Failures, Name: c.Name, Renewals: renewals}
	action.Renewal = Renewal{Lasted: p.longestRun(c, renewals), Why: failure, shortRuns: p.countShortRuns(c)}
	if c.ID != "" {
		action.Containers = []string{c.ID}
	}
	p.emitJoined(Renew, action)
}

// emitJoined adds an action unless the task already has one.
func (p *taskPlanner) emitJoined(v Verb, a Action) {
	hasAction := len(p.out.Actions) > 0 && p.out.Actions[len(p.out.Actions)-1].Task == p.a.ID
	if !hasAction && !p.isBackingOff() {
		p.emit(v, a)
	}
}
