package answers

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/service/imagecheck"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Service is the input of [CheckPorts].
type Service struct {
	View      *state.View
	Now       time.Time // log time
	Wall      time.Time // the same instant on the leader's clock
	Key, Name string
	Planned   *state.Service // as it will be after this plan
	Target    *manifest.Service
	Slots     []rollout.Slot // as the rollout has seen them
	DownSince time.Time      // as stored
}

// PortResult is the result of [CheckPorts]. Down, DownSince and Baseline are the new values of the service's fields.
type PortResult struct {
	Answer
	Down      state.Reason
	DownSince time.Time
	Baseline  *state.Baseline
	Wake      time.Time // when to check again, or zero

	DownSeconds int // how long the service was down, if it has just become ready
}

// CheckPorts finds out whether clients can reach a service, other than during a normal start.
//
// A closed port may be a mistake or a slow start. If the image exposes it or it has worked before, the task has until
// its progress deadline, like one that is not healthy yet. Any other port is soon taken as a mistake.
func CheckPorts(s Service) PortResult {
	svc := s.Planned
	out := PortResult{Baseline: svc.Baseline}
	c := clock{now: s.Now}
	switch {
	case s.Target.Job(), svc.IsAsleep():
	case svc.Step == state.StepDone:
		if len(s.Target.Ports)+len(s.Target.Routes) > 0 {
			s.checkEntrances(&out, &c)
		}
		s.checkNewSites(&out, &c)
		if why := findUnpublished(s.View, s.Key, svc); why.ID != "" {
			out.Down = why
			out.Failure = cmp.Or(out.Failure, s.asFailure(why))
		}
	case svc.Stable != "" && svc.Replicas(s.Target) > 0:
		s.checkUpdate(&out, &c)
	}
	isReady := func(t rollout.Task) bool { return t.Desired == state.DesiredRun && t.Report.Ready() }
	hasReadyTask := func(slot rollout.Slot) bool { return slices.ContainsFunc(slot.Tasks, isReady) }
	if !s.DownSince.IsZero() && out.DownSince.IsZero() && slices.ContainsFunc(s.Slots, hasReadyTask) {
		out.DownSeconds = max(1, int(s.Now.Sub(s.DownSince).Seconds()))
	}
	out.Wake = c.wake
	return out
}

func (s *Service) asFailure(why state.Reason) state.Reason {
	return plan.OfService(s.Name, why.Restate("%s: %s", s.Key, why.Message))
}

// findAwaitedTask returns the newest task of a service that has no ready one, or nil.
func (s *Service) findAwaitedTask() (newest *rollout.Task) {
	for _, slot := range s.Slots {
		for i := range slot.Tasks {
			t := &slot.Tasks[i]
			isServing := t.Desired == state.DesiredRun && t.Report.Ready()
			isLeaving := t.Desired == state.DesiredStop && !t.Report.HasEnded()
			if isServing || isLeaving && s.DownSince.IsZero() {
				return nil
			}
			if t.Desired != state.DesiredStop {
				newest = t
			}
		}
	}
	if serves, _ := ServesUnchecked(s.View, s.Key); serves {
		return nil
	}
	return newest
}

// checkUpdate handles a service that has served, and whose rollout leaves it without a ready task.
func (s *Service) checkUpdate(out *PortResult, c *clock) {
	newest := s.findAwaitedTask()
	if newest == nil {
		return
	}
	out.DownSince = cmp.Or(s.DownSince, s.Now)
	r := &newest.Report
	// Only the node knows the check of the image, so it says when a health check has used up its time.
	hasNoProblem := r.Reason.ID == "" || r.Reason.ID == catalog.TaskStarting
	isBeingChecked := r.Running() && r.Health == state.HealthStarting && hasNoProblem
	isPausedByPort := s.Planned.Step == state.StepPaused && r.Reason.Is(catalog.ClassNoAnswer)
	isCertain := isPausedByPort || r.Reason.Cause.Code == state.CauseNeverPassed
	if isCertain || !isBeingChecked && c.hasPassed(out.DownSince.Add(startTime(s.Target))) {
		why := cmp.Or(r.Reason, r.Ended, state.Reason{Message: "it has not started"})
		if why.ID == catalog.PortClosed && newest.FailAt.IsZero() && !isPausedByPort { // nothing shows a mistake
			why = plan.Reasonf(catalog.TaskStarting, "is still starting: %s yet", why.Cause.Summary)
		}
		out.Down = plan.Reasonf(catalog.ServiceDown, "no task is ready since the update began: %s: ", newest.ID).Quote(why)
		out.Down.Cause = converge.Blame(newest.ID, *r)
	}
}

// checkEntrances handles the entrances of a service outside a rollout that are closed in all its ready tasks.
func (s *Service) checkEntrances(out *PortResult, c *clock) {
	open, newest := findOpenEntrances(s.View, s.Key, s.Planned.Target, s.Target)
	if newest == nil {
		s.checkUnproven(out, c)
		return
	}
	all := converge.Entrances(s.Target, &newest.Value)
	out.Baseline = s.nextBaseline(all, open, newest)
	e, isClosed := s.findWorstClosed(out.Baseline, all, open)
	if !isClosed {
		return
	}
	sockets := newest.Value.Sockets
	isNewPort := func(port string) bool { return !slices.Contains(out.Baseline.Open, port) }
	hasMoved := hasServed(out.Baseline, e) && slices.ContainsFunc(sockets.Open, isNewPort)
	isElsewhere := len(unusedPorts(all, sockets)) > 0 || hasWrongAddress(sockets, e.Port)
	mayOpenLate := converge.MayOpenLate(e.Port, out.Baseline, &newest.Value)
	grace := startTime(s.Target)
	if isElsewhere {
		grace = max(firstUseGrace, grace-deployment.NormalStart)
	}
	if !hasMoved && mayOpenLate {
		grace = max(grace, s.Target.Update.Deadline.Std()-s.uptimeAt(newest))
	}
	isDue := c.hasPassed(newest.At.Add(grace))
	isOutage := e.IsRoute || hasServed(out.Baseline, e) || len(open) == 0 && (isElsewhere || mayOpenLate)
	why := describeClosed(e, sockets)
	switch {
	case !isOutage:
		why.ID = catalog.PortUnused
		if len(open) > 0 {
			why = why.Advise("if it is closed on purpose, run `gitopsctl check %s --accept`", lookup.StackName(s.Key))
		}
	case isDue:
		out.Failure = s.asFailure(why)
	default:
		out.IsPending = true
	}
	if isDue && !e.IsRoute { // the nodes probe routes, and report them
		out.Down = why
	}
}

func hasServed(b *state.Baseline, e converge.Entrance) bool {
	return b != nil && b.Entrances[e.Name] != ""
}

// nextBaseline updates the baseline of a service outside a rollout by the entrances that are open now.
func (s *Service) nextBaseline(all []converge.Entrance, open map[string]bool, newest *state.Entry[state.Report]) *state.Baseline {
	b := s.Planned.Baseline
	if len(open) == 0 {
		return b
	}
	if isBetweenDeployments(s.View, s.Key, s.Planned) {
		b = withoutClosed(b, all, open)
	}
	isFirst := b == nil || len(b.Entrances) == 0
	isNewlyOpen := func(e converge.Entrance) bool { return open[e.Name] && !e.InRange && !hasServed(b, e) }
	isClosedAgain := func(e converge.Entrance) bool { return !open[e.Name] && hasServed(b, e) }
	isStarting := s.uptimeAt(newest) < startTime(s.Target) // it may open its ports one after another
	if isFirst || isStarting && slices.ContainsFunc(all, isNewlyOpen) && !slices.ContainsFunc(all, isClosedAgain) {
		return Baseline(s.View, s.Key)
	}
	return b
}

// findWorstClosed returns a closed entrance that was not accepted: a route, or else one that has served, or else any.
func (s *Service) findWorstClosed(b *state.Baseline, all []converge.Entrance, open map[string]bool) (converge.Entrance, bool) {
	served := func(e converge.Entrance) bool { return hasServed(b, e) }
	closed := slices.DeleteFunc(findClosed(s.Target, all, open), func(e converge.Entrance) bool {
		return len(open) > 0 && !e.IsRoute && !served(e) && slices.Contains(s.Planned.AcceptedPorts, e.Port)
	})
	if len(closed) == 0 {
		return converge.Entrance{}, false
	}
	if route := slices.IndexFunc(closed, func(e converge.Entrance) bool { return e.IsRoute }); route >= 0 {
		return closed[route], true
	}
	return closed[max(0, slices.IndexFunc(closed, served))], true
}

// checkUnproven handles a service that is without a ready task before any of its entrances has worked.
func (s *Service) checkUnproven(out *PortResult, c *clock) {
	if out.Baseline != nil && len(out.Baseline.Entrances) > 0 || mayForward(s.Target) {
		return
	}
	for id, t := range s.View.TasksOf(s.Key) {
		r := imagecheck.ReportOf(s.View, &t.Value)
		hasExited := t.Value.Desired == state.DesiredRun && !r.Ready() && (r.Attempt > 1 || r.Ended.ID != "")
		isTCP := func(e converge.Entrance) bool { return strings.HasSuffix(e.Port, "/tcp") }
		if !hasExited || nodes.IsAbsent(s.View, t.Value.Node) || !slices.ContainsFunc(converge.Entrances(s.Target, r), isTCP) {
			continue
		}
		if why := s.findLastingFailure(id, c); why.ID != "" {
			out.Failure = why
			return
		}
		out.IsPending = true
	}
}

// findLastingFailure returns why a task that has exited is no longer awaited, or nothing while it may still recover.
func (s *Service) findLastingFailure(id string, c *clock) state.Reason {
	e, _ := s.View.Reports.Get(id)
	r := &e.Value
	hasFailed := r.Reason.ID == catalog.TaskCrashLoop || r.HasFinished()
	if !hasFailed && !c.hasPassed(e.At.Add(s.Target.Update.Deadline.Std())) {
		return state.Reason{}
	}
	return s.asFailure(cmp.Or(r.Reason, r.Ended, plan.Reasonf(catalog.ServiceDown, "%s has exited, and is not ready again", id)))
}

// checkNewSites handles a service that crashes before its new site has worked. Such a site has no grade.
func (s *Service) checkNewSites(out *PortResult, c *clock) {
	isNew := func(site state.Site) bool { return site.Service == s.Name && site.AddedBy == site.Stack }
	for id, t := range s.View.TasksOf(s.Key) {
		r := lookup.Report(s.View, id)
		hasCrashed := t.Value.Desired == state.DesiredRun && r.Failures > 0 && !r.Running() && !nodes.IsAbsent(s.View, t.Value.Node)
		switch {
		case !hasCrashed || isServing(s.View, s.Key, nil) || !slices.ContainsFunc(sites.Of(s.View, t.Value.Stack), isNew):
		case change.StableSpec(s.View, lookup.Stack(s.View, t.Value.Stack), s.Name) == s.Planned.Target:
		default:
			why := s.findLastingFailure(id, c)
			out.Failure = cmp.Or(out.Failure, why)
			out.IsPending = out.IsPending || why.ID == ""
		}
	}
}

// uptimeAt returns how long a task had run at the time of a report, or zero if that is unknown.
func (s *Service) uptimeAt(r *state.Entry[state.Report]) time.Duration {
	if r.Value.StartedUnix == 0 {
		return 0
	}
	return max(0, s.Wall.Sub(time.Unix(r.Value.StartedUnix, 0))-s.Now.Sub(r.At)).Truncate(time.Second)
}

// findOpenEntrances returns the entrances on which a ready task of a spec listens, and the newest report of such tasks.
func findOpenEntrances(
	v *state.View, key, hash string, spec *manifest.Service,
) (open map[string]bool, newest *state.Entry[state.Report]) {
	open = map[string]bool{}
	for id, e := range v.TasksOf(key) {
		r := v.Reports.Ref(id)
		isCurrent := r != nil && hasSockets(&e.Value, imagecheck.ReportOf(v, &e.Value)) && r.Value.Spec == hash
		if !isCurrent || nodes.IsAbsent(v, e.Value.Node) {
			continue
		}
		for _, entrance := range converge.Entrances(spec, &r.Value) {
			if slices.Contains(r.Value.Sockets.Open, entrance.Port) {
				open[entrance.Name] = true
			}
		}
		if newest == nil || r.At.After(newest.At) {
			newest = r
		}
	}
	return open, newest
}

// findUnpublished returns a reason if all tasks of a service lack a host port that their nodes could not publish.
func findUnpublished(v *state.View, key string, svc *state.Service) (why state.Reason) {
	for id, e := range v.TasksOf(key) {
		r := v.Reports.Ref(id)
		if r == nil || e.Value.Desired != state.DesiredRun || nodes.IsAbsent(v, e.Value.Node) {
			continue
		}
		if !isUnpublished(svc, imagecheck.ReportOf(v, &e.Value)) {
			return state.Reason{}
		}
		why = r.Value.Unpublished
	}
	return why
}

// Baseline returns what works in a service now, or nil if no task has reported its sockets.
func Baseline(v *state.View, key string) (b *state.Baseline) {
	for id, e := range v.TasksOf(key) {
		r, spec := v.Reports.Ref(id), v.FindSpec(e.Value.Spec)
		if r == nil || spec == nil || !hasSockets(&e.Value, imagecheck.ReportOf(v, &e.Value)) {
			continue
		}
		b = cmp.Or(b, &state.Baseline{})
		b.Open = slices.Compact(slices.Sorted(slices.Values(slices.Concat(b.Open, r.Value.Sockets.Open))))
		for _, entrance := range converge.Entrances(spec, &r.Value) {
			if !slices.Contains(r.Value.Sockets.Open, entrance.Port) {
				continue
			}
			if b.Entrances == nil {
				b.Entrances = map[string]string{}
			}
			b.Entrances[entrance.Name] = entrance.Port
		}
	}
	return b
}

// hasSockets reports whether a task is ready and has reported its sockets.
func hasSockets(t *state.Task, r *state.Report) bool {
	return t.Desired == state.DesiredRun && r.Running() && r.Ready() && r.Sockets != nil
}

// unusedPorts returns the open ports to which no entrance leads.
func unusedPorts(all []converge.Entrance, sockets *state.Sockets) []string {
	return slices.DeleteFunc(slices.Clone(sockets.Open), func(port string) bool {
		return slices.ContainsFunc(all, func(e converge.Entrance) bool { return e.Port == port })
	})
}

// hasWrongAddress reports whether a task listens on a port, but not where clients arrive.
func hasWrongAddress(sockets *state.Sockets, port string) bool {
	return slices.Contains(sockets.Loopback, port) || slices.Contains(sockets.IPv6Only, port)
}

func describeClosed(e converge.Entrance, sockets *state.Sockets) state.Reason {
	trim := strings.NewReplacer("/tcp", "").Replace
	instead, fix := "listens on no port", "see its log for the cause"
	switch {
	case slices.Contains(sockets.IPv6Only, e.Port):
		instead, fix = "listens there only for IPv6", "make the program listen on 0.0.0.0 too"
	case slices.Contains(sockets.Loopback, e.Port):
		instead, fix = "listens there only on localhost", "make the program listen on 0.0.0.0"
	case len(sockets.Open) > 0:
		instead, fix = "listens on "+trim(state.ListSome(sockets.Open)), "correct the port, or make the program listen there"
	}
	why := plan.Reasonf(catalog.PortClosed, "%s leads to port %s, but the task %s", trim(e.Name), trim(e.Port), instead).
		Advise("%s", fix)
	why.Cause.Summary = "nothing listens on port " + trim(e.Port)
	return why
}

// mayForward reports whether a task can serve a port without a socket that the host sees.
func mayForward(spec *manifest.Service) bool {
	return hasOtherRuntime(spec) || slices.ContainsFunc(spec.Containers, func(c manifest.Container) bool {
		return c.Privileged || slices.Contains(c.CapAdd, "NET_ADMIN") || slices.Contains(c.CapAdd, "ALL")
	})
}

// hasOtherRuntime reports whether a task uses a runtime such as gVisor or Kata, which hides its sockets from the host.
func hasOtherRuntime(spec *manifest.Service) bool {
	return slices.ContainsFunc(spec.Containers, func(c manifest.Container) bool { return c.Runtime != "" })
}
