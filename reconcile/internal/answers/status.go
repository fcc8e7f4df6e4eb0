package answers

import (
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/nodes"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file adds what the proxies have seen to a stack's status. Nothing here changes an outcome.

// ReasonErrorsRose is given for a route that had no errors before a deployment, and mostly errors after it.
const ReasonErrorsRose = "route.errors-rose"

// trustedFaults returns the faults of a stack's routes. Restricted workers could forge one.
func trustedFaults(v *state.View, records state.Records[state.RouteFault], stack string) (all []state.Entry[state.RouteFault]) {
	for id, node := range v.Nodes.All() {
		if node.Value.Gone != nil || node.Value.Restricted {
			continue
		}
		for _, e := range records.OnNode(id).Below(v, stack+"/") {
			all = append(all, e)
		}
	}
	return all
}

// RegressionOf returns a reason if the errors of a route rose with the stack's current deployment.
func RegressionOf(v *state.View, s *state.Stack, rel *state.Release) state.Reason {
	if s.Outcome.Kind == "" || v.Records.Len() == 0 {
		return state.Reason{}
	}
	for _, e := range trustedFaults(v, state.RouteRegressions, s.Name) {
		fault := e.Value
		spec := v.Specs.Ref(rel.Services[fault.Service])
		if spec == nil || spec.Value.Service.IgnoresAnswers || !fault.Deployment.Equal(s.Outcome.Started) {
			continue
		}
		last, _ := deployment.Latest(s)
		why := plan.Reasonf(ReasonErrorsRose, "route %s worked before %s, and failed %d of %d requests after it",
			fault.URL, last.Change(), fault.Failed, fault.Requests).Advise("%s", deployment.AdviseOnErrors(s))
		why.Cause = causeOfFault(fault)
		return why
	}
	return state.Reason{}
}

// FindOutage returns a reason if a route fails for which [CheckRoutes] blames nothing: a rollout or a task explains the
// errors, or the route's service has left the release. Planned interruptions get the time of a normal start.
func FindOutage(v *state.View, s *state.Stack, rel *state.Release) state.Reason {
	if s.Applied == nil || s.Removing || v.Records.Len() == 0 {
		return state.Reason{}
	}
	for _, e := range checkedFaults(v, s.Name) {
		if e.Value.Failed >= minFailedRequests && isOutage(v, s, rel, e) {
			return describeFault(e.Value)
		}
	}
	return state.Reason{}
}

func isOutage(v *state.View, s *state.Stack, rel *state.Release, e state.Entry[state.RouteFault]) bool {
	fault := e.Value
	if s.Outcome.Kind == "" && isOlderOutage(s, e) {
		return true
	}
	grace := errorGrace
	for _, svc := range v.Services.Below(s.Name + "/") {
		isRestarting := s.Outcome.Kind != state.Stalled && deployment.IsRollingOut(svc.Value.Step)
		if s.Outcome.Kind == "" || isRestarting || svc.Value.Hold != "" {
			grace = normalStartTime
		}
	}
	if fault.Lasted < grace || s.Outcome.Kind == "" && !fault.HasAnswered {
		return false
	}
	if change.DepartureOf(s, rel, fault.Service).IsDropped() {
		return true
	}
	tasks := changeOf(v, s)
	isDecided := tasks.areRunning && s.Outcome.Kind != ""
	isCurrent := !e.At.Before(tasks.changed.Add(reportDelay))
	return !isDecided && isCurrent && acceptsRequests(v, state.ServiceKey(s.Name, fault.Service))
}

// isOlderOutage reports whether a route was failing when the open deployment began, and has not answered since. An
// attempt to repair it must not hide that.
func isOlderOutage(s *state.Stack, e state.Entry[state.RouteFault]) bool {
	const renewal = 30 * time.Second // nodes renew the record of a failing route twice as often
	began := e.At.Add(-e.Value.Lasted)
	wasEstablished := began.Add(errorGrace).Before(s.Outcome.Started) && e.Value.Lasted >= errorGrace
	isOfLastDeployment := len(s.History) > 0 && s.History[0].Kind != state.Superseded
	return wasEstablished && isOfLastDeployment && e.At.Add(renewal).After(s.Outcome.Started)
}

// acceptsRequests reports whether a ready task of a service listens on the port of a route. Without one, the service
// reports its own failure.
func acceptsRequests(v *state.View, key string) bool {
	for id, e := range v.TasksOf(key) {
		r := v.Reports.Ref(id)
		if r == nil || e.Value.Desired != state.DesiredRun || !r.Value.Ready() || nodes.IsLost(v, e.Value.Node) {
			continue
		}
		isOpen := func(at converge.Entrance) bool { return at.IsRoute && slices.Contains(r.Value.Sockets.Open, at.Port) }
		if r.Value.Sockets == nil || slices.ContainsFunc(converge.Entrances(v.ServiceSpec(e.Value.Spec), &r.Value), isOpen) {
			return true
		}
	}
	return false
}

// checkedFaults returns the faults of a stack's routes that are meant to answer.
func checkedFaults(v *state.View, stack string) []state.Entry[state.RouteFault] {
	return slices.DeleteFunc(trustedFaults(v, state.RouteFaults, stack), func(e state.Entry[state.RouteFault]) bool {
		svc := v.Services.Ref(state.ServiceKey(stack, e.Value.Service))
		return svc == nil || svc.Value.Removing || v.ServiceSpec(svc.Value.Target).IgnoresAnswers
	})
}

// LastErrors returns the log time of the latest errors of a stack's routes that have not answered since, or zero.
func LastErrors(v *state.View, stack string) (last time.Time) {
	if v.Records.Len() == 0 {
		return last
	}
	for _, e := range checkedFaults(v, stack) {
		if e.At.After(last) {
			last = e.At
		}
	}
	return last
}

func describeFault(fault state.RouteFault) state.Reason {
	why := plan.Reasonf(plan.ReasonRouteErrors, "route %s failed %d of its last %d requests", fault.URL, fault.Failed, fault.Requests)
	why.Cause = causeOfFault(fault)
	return why
}

func causeOfFault(fault state.RouteFault) state.Cause {
	return state.Cause{Service: fault.Service, Summary: fmt.Sprintf("%d of %d requests failed", fault.Failed, fault.Requests)}
}

// FailingSince returns the log time of the first errors of a stack's failing routes.
func FailingSince(v *state.View, stack string) (first time.Time) {
	for _, e := range trustedFaults(v, state.RouteFaults, stack) {
		if at := e.At.Add(-e.Value.Lasted); first.IsZero() || at.Before(first) {
			first = at
		}
	}
	return first
}
