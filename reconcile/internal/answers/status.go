package answers

import (
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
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

// UnlistedRouteFailure returns a reason if a route fails whose service has left the release, but still serves it.
func UnlistedRouteFailure(v *state.View, s *state.Stack, rel *state.Release) state.Reason {
	if s.Outcome.Kind == "" || s.Removing || v.Records.Len() == 0 {
		return state.Reason{}
	}
	for _, e := range trustedFaults(v, state.RouteFaults, s.Name) {
		fault := e.Value
		svc := v.Services.Ref(state.ServiceKey(s.Name, fault.Service))
		if svc == nil || !change.DepartureOf(s, rel, fault.Service).IsDropped() || v.ServiceSpec(svc.Value.Target).IgnoresAnswers {
			continue
		}
		if fault.Lasted >= errorGrace && fault.Failed >= minFailedRequests && !svc.Value.Removing {
			return describeFault(fault)
		}
	}
	return state.Reason{}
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
