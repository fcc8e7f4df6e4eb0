package compat

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// keepDefaultPorts leaves a service on port 80 if it was deployed with a route to that port before the image's port
// became the default, or if some node does not know that default.
func keepDefaultPorts(v *state.View, b *manifest.Bundle, format int) *manifest.Bundle {
	usesImagePort := func(r manifest.Route) bool { return r.ImagePort }
	hasImagePort := func(s manifest.Service) bool { return slices.ContainsFunc(s.Routes, usesImagePort) }
	hasOlderNode := format != 0 && format < state.RouteRulesFormat
	out, isCloned := *b, false
	for i := range b.Stacks {
		if !slices.ContainsFunc(b.Stacks[i].Services, hasImagePort) {
			continue
		}
		if !isCloned {
			out.Stacks, isCloned = slices.Clone(b.Stacks), true
		}
		previous := &FindDeployed(v, b.Stacks[i].Name).Stack
		services := slices.Clone(b.Stacks[i].Services)
		for k := range services {
			s, was := &services[k], previous.Service(services[k].Name)
			s.Routes = slices.Clone(s.Routes)
			for n := range s.Routes {
				r := &s.Routes[n]
				isSame := func(old manifest.Route) bool {
					return !old.ImagePort && old.Port == r.Port && old.Match("") == r.Match("")
				}
				if hasOlderNode || (was != nil && slices.ContainsFunc(was.Routes, isSame)) {
					r.ImagePort = false
				}
			}
		}
		out.Stacks[i].Services = services
	}
	if !isCloned {
		return b
	}
	return &out
}
