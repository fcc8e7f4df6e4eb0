package answers

import (
	"fmt"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/deployment"
	"github.com/gitopsd/gitopsd/reconcile/discovery"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file adds what the proxies have seen to a stack's status. Nothing here changes an outcome.

// trustedFaults returns the faults of a stack's routes.
func trustedFaults(v *state.View, stack string) (all []state.Entry[state.RouteFault]) {
	for id, node := range v.Nodes.All() {
		if !discovery.IsTrusted(&node.Value) {
			continue
		}
		for _, e := range state.RouteRegressions.OnNode(id).Below(v, stack+"/") {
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
	for _, e := range trustedFaults(v, s.Name) {
		fault := e.Value
		spec := v.Specs.Ref(rel.Services[fault.Service])
		if spec == nil || spec.Value.Service.IgnoresAnswers || !fault.Deployment.Equal(s.Outcome.Started) {
			continue
		}
		last, _ := deployment.Latest(s)
		why := plan.Reasonf(catalog.RouteErrorsRose, "route %s worked before %s, and failed %d of %d requests after it",
			fault.URL, last.Change(), fault.Failed, fault.Requests)
		if fault.Path != "" {
			why.Message += ", such as one for " + fault.Path
		}
		why = why.Advise("%s", deployment.AdviseOnErrors(s, why))
		why.Cause.Service = fault.Service
		why.Cause.Summary = fmt.Sprintf("%d of %d requests failed", fault.Failed, fault.Requests)
		return why
	}
	return state.Reason{}
}
