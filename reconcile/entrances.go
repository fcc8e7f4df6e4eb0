package reconcile

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file checks that a service's published ports and routes lead to a listening socket.
//
// A closed port may be a mistake or a slow start. It is taken as a mistake after a few seconds if the task listens
// somewhere else instead. Otherwise the task has until its progress deadline, like one that is not healthy yet.

// Reasons of services that clients cannot reach.
const (
	ReasonPortClosed = "port.closed"
	ReasonPortUnused = "port.unused"
	ReasonDown       = "service.down"
)

// How long a task may listen elsewhere, without further change, before that counts as a mistake.
const (
	remapGrace     = 3 * time.Second  // it has been running, and only the port or route changed
	misplacedGrace = 10 * time.Second // the port or route worked before
	firstUseGrace  = 30 * time.Second // it never worked, so there is nothing to compare with
)

// normalStartTime is how long a service may be unreachable during a normal start, unless its checks allow more.
const normalStartTime = 45 * time.Second

// startTime returns how long a task of the spec may take to serve.
func startTime(spec *manifest.Service) time.Duration {
	longest := normalStartTime
	add := func(h manifest.Health, delay manifest.Duration) {
		h = h.WithDefaults(nil)
		longest = max(longest, (delay + h.StartPeriod + h.Interval*manifest.Duration(h.Retries)).Std())
	}
	for _, c := range spec.Containers {
		if c.Health != nil && !c.Health.Disabled {
			add(*c.Health, 0)
		}
		for _, p := range []*manifest.Probe{c.Probe, c.Readiness, c.Startup} {
			if p != nil {
				add(p.Timing, p.Delay)
			}
		}
	}
	return longest
}

// hasSockets reports whether a task is ready and has reported its sockets.
func hasSockets(t *state.Task, r *state.Report) bool {
	return t.Desired == state.DesiredRun && r.Running() && r.Ready() && r.Sockets != nil
}

// currentBaseline returns what works in the service now, or nil if no task has reported its sockets.
func (s *serviceRun) currentBaseline(key string) (b *state.Baseline) {
	for id, e := range s.v.TasksOf(key) {
		r, spec := s.v.Reports.Ref(id), s.index().spec(e.Value.Spec)
		if r == nil || spec == nil || !hasSockets(&e.Value, &r.Value) {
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

// requireEntrances makes a task of an unfinished rollout count as not ready while an entrance that worked before is
// closed. If that is clearly a mistake, it also sets when the task fails.
func requireEntrances(t *rollout.Task, svc *state.Service, target *manifest.Service) {
	if svc.Step == state.StepDone || svc.Baseline == nil || !hasSockets(&t.Task, &t.Report) {
		return
	}
	all, sockets := converge.Entrances(target, &t.Report), t.Report.Sockets
	if isSandboxed := hasOtherRuntime(target) && len(sockets.Open) == 0; isSandboxed {
		return
	}
	for _, e := range all {
		was := svc.Baseline.Entrances[e.Name]
		isWorking := func(o converge.Entrance) bool { return o.Name == e.Name && slices.Contains(sockets.Open, o.Port) }
		if was == "" || slices.ContainsFunc(all, isWorking) {
			continue
		}
		t.Report.Health, t.Report.Reason = state.HealthStarting, describeClosed(e, sockets)
		isMoved := slices.ContainsFunc(unusedPorts(all, sockets), func(port string) bool {
			return !slices.Contains(svc.Baseline.Open, port)
		})
		switch isRemapped := slices.Contains(sockets.Open, was); {
		case t.Report.Spec != svc.Target: // its node has not looked for the new port yet
		case isRemapped && t.Made.Before(svc.Started) && !reloads(target):
			t.FailAt = t.Since.Add(remapGrace)
		case isRemapped, isMoved, hasWrongAddress(sockets, e.Port):
			t.FailAt = t.Since.Add(misplacedGrace)
		}
		if !t.FailAt.IsZero() {
			return
		}
	}
}

// requireListener makes a new task count as starting while it listens on no port, although its predecessors did. The
// wait ends well before the progress deadline, because a new version may be meant to have no port.
func (s *serviceRun) requireListener(t *rollout.Task, svc *state.Service, target *manifest.Service) {
	wasListening := svc.Baseline != nil && len(svc.Baseline.Open) > 0
	isNew := svc.Step != state.StepDone && t.Done.IsZero() && t.Desired == state.DesiredRun
	if !wasListening || !isNew || !t.Report.Running() || !t.Report.Ready() || target.Job() || target.NetworkMode != "" {
		return
	}
	wait := normalStartTime
	switch sockets := t.Report.Sockets; {
	case sockets == nil:
	case len(sockets.Open) > 0:
		return
	case len(sockets.Loopback) > 0:
		wait = misplacedGrace
	}
	wait = min(wait, target.Update.Deadline.Std()/2)
	if s.dry == nil && !s.hasPassed(t.Since.Add(wait)) {
		t.Report.Health = state.HealthStarting
		t.Report.Reason = plan.Reasonf(converge.ReasonStarting, "does not listen on a port yet")
	}
}

// requireRunning makes a task of an unfinished rollout count as failed if it has exited with code 0, although its
// predecessors listened on a port. A command that forks into the background does that.
func requireRunning(t *rollout.Task, svc *state.Service, target *manifest.Service) {
	wasListening := svc.Baseline != nil && len(svc.Baseline.Open) > 0
	isChecked := svc.Step != state.StepDone && !target.Job() && !target.IgnoresAnswers
	if wasListening && isChecked && t.Desired == state.DesiredRun && t.Report.Phase == state.PhaseComplete {
		t.Report.Phase, t.Report.Reason = state.PhaseFailed, plan.Reasonf(ReasonStopped, "exited with code 0, although the "+
			"previous version was a server; keep the program in the foreground, or set `deploy.mode: replicated-job`")
	}
}

// reloads reports whether a running task may move its sockets, because it gets new files.
func reloads(spec *manifest.Service) bool {
	return slices.ContainsFunc(spec.Containers, func(c manifest.Container) bool { return c.ReloadSignal != "" })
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
	instead, fix := "listens on no port", "correct the port, or make the program listen there"
	switch {
	case slices.Contains(sockets.IPv6Only, e.Port):
		instead, fix = "listens there only for IPv6", "make the program listen on 0.0.0.0 too"
	case slices.Contains(sockets.Loopback, e.Port):
		instead, fix = "listens there only on localhost", "make the program listen on 0.0.0.0"
	case len(sockets.Open) > 0:
		instead = "listens on " + trim(state.ListSome(sockets.Open))
	}
	why := plan.Reasonf(ReasonPortClosed, "%s leads to port %s, but the task %s", trim(e.Name), trim(e.Port), instead).
		Advise("%s", fix)
	why.Cause.Summary = "nothing listens on port " + trim(e.Port)
	return why
}

// trackDowntime sets svc.Down if clients cannot reach the service, other than during a normal start. The slots are
// those that the rollout has seen.
func (s *serviceRun) trackDowntime(svc *state.Service, target *manifest.Service, slots []rollout.Slot) {
	switch {
	case s.v.Format < state.AnswersFormat || s.dry != nil || target.Job() || svc.IsAsleep():
	case svc.Step == state.StepDone:
		s.checkEntrances(svc, target)
		s.checkPublished(svc)
	case svc.Stable != "" && svc.Replicas(target) > 0:
		s.checkUpdateDowntime(svc, target, slots)
	}
}

// checkUpdateDowntime handles a service that has served, and whose rollout leaves it without a ready task.
func (s *serviceRun) checkUpdateDowntime(svc *state.Service, target *manifest.Service, slots []rollout.Slot) {
	var newest *rollout.Task
	for _, slot := range slots {
		for i := range slot.Tasks {
			t := &slot.Tasks[i]
			isLeaving := t.Desired == state.DesiredStop && !t.Report.HasEnded()
			if t.Desired == state.DesiredRun && t.Report.Ready() || isLeaving && s.downSince.IsZero() {
				return
			}
			if t.Desired != state.DesiredStop {
				newest = t
			}
		}
	}
	if newest == nil {
		return
	}
	svc.DownSince = cmp.Or(s.downSince, s.now.Log)
	r := &newest.Report
	// Only the node knows the check of the image, so it says when a health check has used up its time.
	isBeingChecked := r.Running() && r.Health == state.HealthStarting && (r.Reason.ID == "" || r.Reason.ID == converge.ReasonStarting)
	isCertain := r.Reason.Cause.Code == state.CauseNeverPassed || svc.Step == state.StepPaused && r.Reason.ID == ReasonPortClosed
	if isCertain || !isBeingChecked && s.hasPassed(svc.DownSince.Add(startTime(target))) {
		why := cmp.Or(r.Reason, r.Ended, state.Reason{Message: "it has not started"})
		svc.Down = plan.Reasonf(ReasonDown, "no task is ready since the update began: %s: ", newest.ID).Quote(why)
		svc.Down.Cause = converge.Blame(newest.ID, *r)
	}
}

// hasPassed reports whether a log time has come, and otherwise schedules a decision for it.
func (s *stackRun) hasPassed(at time.Time) bool {
	if s.now.Log.Before(at) {
		s.plan.WakeAt(s.name, at)
		return false
	}
	return true
}

// checkEntrances handles the entrances of a service outside a rollout that are closed in all its ready tasks.
func (s *serviceRun) checkEntrances(svc *state.Service, target *manifest.Service) {
	if len(target.Ports)+len(target.Routes) == 0 {
		return
	}
	var newest *state.Entry[state.Report]
	open := map[string]bool{}
	for id, e := range s.v.TasksOf(s.key) {
		r := s.v.Reports.Ref(id)
		if r == nil || !hasSockets(&e.Value, &r.Value) || r.Value.Spec != svc.Target || s.isNodeAbsent(e.Value.Node) {
			continue
		}
		for _, entrance := range converge.Entrances(target, &r.Value) {
			if slices.Contains(r.Value.Sockets.Open, entrance.Port) {
				open[entrance.Name] = true
			}
		}
		if newest == nil || r.At.After(newest.At) {
			newest = r
		}
	}
	if newest == nil {
		return
	}
	if len(open) > 0 && (svc.Baseline == nil || len(svc.Baseline.Entrances) == 0) {
		svc.Baseline = s.currentBaseline(s.key) // it has served
	}
	all, sockets := converge.Entrances(target, &newest.Value), newest.Value.Sockets
	closed := slices.DeleteFunc(slices.Clone(all), func(e converge.Entrance) bool {
		// Nothing shows whether such a port should be open.
		return open[e.Name] || e.InRange && len(open) > 0 || strings.HasSuffix(e.Port, "/udp") || mayForward(target)
	})
	if len(closed) == 0 {
		return
	}
	e := closed[max(0, slices.IndexFunc(closed, func(e converge.Entrance) bool { return e.IsRoute }))]
	hasServed := svc.Baseline != nil && svc.Baseline.Entrances[e.Name] != ""
	isElsewhere := len(unusedPorts(all, sockets)) > 0 || hasWrongAddress(sockets, e.Port)
	grace := startTime(target)
	if isElsewhere {
		grace = max(firstUseGrace, grace-normalStartTime)
	}
	why, isDue := describeClosed(e, sockets), s.hasPassed(newest.At.Add(grace))
	isOutage := e.IsRoute || len(open) == 0 && (isElsewhere || hasServed)
	if !isOutage {
		why.ID = ReasonPortUnused
	}
	if isDue && !e.IsRoute { // the nodes probe routes, and report them
		svc.Down = why
	}
	switch {
	case isOutage && isDue:
		s.answers.failure = cmp.Or(s.answers.failure, plan.OfService(s.service, why.Restate("%s: %s", s.key, why.Message)))
	case isOutage:
		s.answers.isPending = true
	}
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
