package reconcile

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// changesAccessRules reports whether a release has other access rules than the applied one. A plan always shows them,
// because they affect other stacks.
func changesAccessRules(v *state.View, stack *state.Stack, next *manifest.Stack) bool {
	if stack.Applied == nil {
		return false
	}
	applied, _ := v.Releases.Get(stack.Applied.Release)
	return manifest.Hash(applied.Value.Stack.AccessRules) != manifest.Hash(next.AccessRules)
}

// claimRoutes blocks an otherwise accepted stack if its routes or ports conflict with another stack.
func (a *acceptance) claimRoutes(spec *manifest.Stack, wanted *state.Wanted) {
	if wanted.Decision != state.DecisionAccepted || !usesIngress(a.v, spec) {
		return
	}
	if a.claims == nil {
		a.claims = routes.NewClaims(a.v, a.nextRendering)
	}
	if why := a.claims.Check(a.in.Source, spec); why != nil {
		wanted.Decision, wanted.Reasons = state.DecisionBlocked, []state.Reason{*why}
		return
	}
	a.claims.Add(a.in.Source, spec)
	a.storeRouteOrigins(spec)
}

// usesIngress reports whether a stack has a route or publishes a port of the ingress.
func usesIngress(v *state.View, spec *manifest.Stack) bool {
	settings := routes.SettingsOf(v).Value
	isIngressPort := func(p manifest.Port) bool {
		return p.Published == settings.HTTPPort || p.Published == settings.HTTPSPort
	}
	for i := range spec.Services {
		if s := &spec.Services[i]; len(s.Routes) > 0 || slices.ContainsFunc(s.Ports, isIngressPort) {
			return true
		}
	}
	return false
}

// nextRendering implements [routes.Successor].
func (a *acceptance) nextRendering(s *state.Stack) *manifest.Stack {
	if s.Source != a.in.Source || a.in.Reviews[s.Name].Deny {
		return nil
	}
	isFound := func(f manifest.FoundStack) bool { return f.Name == s.Name }
	next := a.revision.Rendered(s.Name)
	if next == nil && !a.isPruneOff(*s) && !slices.ContainsFunc(a.in.Bundle.Found, isFound) {
		return &manifest.Stack{}
	}
	return next
}

// storeRouteOrigins records where routes are defined, for errors that appear after acceptance.
// The records follow the stacks in the plan, because one without a stack is garbage.
func (a *acceptance) storeRouteOrigins(spec *manifest.Stack) {
	const maxBytes, overhead = 128 << 10, 30 // further routes are reported without a position
	origins, size := map[string]manifest.Pos{}, 0
	for i := range spec.Services {
		s := &spec.Services[i]
		for k := range s.Routes {
			url, pos := s.Routes[k].URL(s.Name), spec.Origin(manifest.RouteField(s.Name, k))
			if size += len(url) + len(pos.File) + overhead; size <= maxBytes {
				origins[url] = pos
			}
		}
	}
	stored, _ := routes.Origins.Get(a.v, spec.Name)
	if a.v.Format >= state.RecordsFormat && !maps.Equal(stored.Value, origins) {
		a.origins = append(a.origins, state.Item{routes.Origins.Set(spec.Name, origins)})
	}
}

// describeRoutes lists the routes of a new service in a plan.
func describeRoutes(s *manifest.Service) string {
	const maxListed = 10
	if len(s.Routes) == 0 {
		return ""
	}
	var urls []string
	for i := range min(len(s.Routes), maxListed) {
		urls = append(urls, s.Routes[i].URL(s.Name))
	}
	if more := len(s.Routes) - maxListed; more > 0 {
		urls = append(urls, state.Count(more, "more route"))
	}
	return ", at " + strings.Join(urls, ", ")
}

// describeShare adds the canary's share of a routed service's requests to its status.
func describeShare(svc *state.Service, target *manifest.Service, tasks []TaskStatus) string {
	serving := map[bool]int{} // by whether the task is a canary
	for i := range tasks {
		if t := &tasks[i]; t.Desired == state.DesiredRun && t.Report.Ready() {
			serving[t.Spec == svc.Target]++
		}
	}
	if percent, ok := rollout.Share(svc, target, serving[true], serving[false]); ok && len(target.Routes) > 0 {
		return fmt.Sprintf(", with %d%% of the requests", percent)
	}
	return ""
}

// canarySlots returns 1 while a service with a single task needs a second slot for its canary.
func (s *serviceRun) canarySlots(svc *state.Service, target *manifest.Service) int {
	isUpdating := svc.Step != state.StepDone && svc.Bad == "" && s.dry == nil
	if !isUpdating || !target.AddsCanaryTask() || !s.canRollBack(*svc) {
		return 0
	}
	if stable, ok := s.spec(svc.Stable); !ok || manifest.EffectOf(stable, target) != manifest.Replace {
		return 0
	}
	for _, e := range s.v.Volumes.All() {
		isOwn := e.Value.Stack == s.name && e.Value.Service == s.service
		if isOwn && e.Value.Kind == manifest.MountAnonymous && e.Value.Slot == 1 {
			return 0 // a second slot would start with an empty volume
		}
	}
	return 1
}
