package answers

import (
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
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
		switch {
		case spec == nil || spec.Value.Service.IgnoresAnswers || !fault.Deployment.Equal(s.Outcome.Started):
			continue
		case fault.Page == state.PageFailing:
			return describeFailingPage(s, &fault)
		case fault.Page != "":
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

// describeFailingPage names the deployment that broke a page. Later ones may have left it broken.
func describeFailingPage(s *state.Stack, fault *state.RouteFault) state.Reason {
	change := "an earlier deployment"
	advice := deployment.AdviseLogs(s.Name, state.Reason{}) + ", and push a fix"
	if last, _ := deployment.Latest(s); !fault.IsInherited {
		change = last.Change()
		advice = deployment.AdviseOnErrors(s, state.Reason{})
	}
	why := plan.Reasonf(catalog.RouteErrorsRose, "page %s of route %s worked before %s, and has failed at least %d times in a row since",
		fault.Path, fault.URL, change, fault.Failed)
	why = why.Advise("%s; if that answer is intended, run `gitopsctl check %s --accept`", advice, s.Name)
	why.Cause.Service = fault.Service
	why.Cause.Summary = "every request for " + fault.Path + " fails"
	return why
}

// HasLapsedPage reports whether the errors of a stack's page have just ended without a good answer, or nobody has
// requested it since the last deployment.
func HasLapsedPage(v *state.View, stack string) bool {
	s, _ := v.Stacks.Get(stack)
	return slices.ContainsFunc(trustedFaults(v, stack), func(e state.Entry[state.RouteFault]) bool {
		isUntried := e.Value.Page == state.PageFailing && !e.Value.Deployment.Equal(s.Value.Outcome.Started)
		return e.Value.Page == state.PageLapsed || isUntried
	})
}

// AcceptPages returns the changes that accept the errors of a stack's pages until they work, and a clause for each.
func AcceptPages(v *state.View, stack string) (item state.Item, accepted []string) {
	for id := range v.Nodes.All() {
		records := state.RouteRegressions.OnNode(id)
		for name, e := range records.Below(v, stack+"/") {
			if fault := e.Value; fault.Page == state.PageFailing {
				fault.Page = state.PageAccepted
				item = append(item, records.Put(name, e.Version, fault))
				accepted = append(accepted, "page "+fault.Path+" of "+fault.URL+" fails")
			}
		}
	}
	return item, slices.Compact(slices.Sorted(slices.Values(accepted)))
}
