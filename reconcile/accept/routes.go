package accept

import (
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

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
	return slices.ContainsFunc(spec.Services, func(s manifest.Service) bool {
		return len(s.Routes) > 0 || slices.ContainsFunc(s.Ports, isIngressPort)
	})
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
	if !maps.Equal(stored.Value, origins) {
		a.origins = append(a.origins, state.Item{routes.Origins.Set(spec.Name, origins)})
	}
}
