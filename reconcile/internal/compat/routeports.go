package compat

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const portKeptRule = "route-port-kept"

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
		deployed := FindDeployed(v, b.Stacks[i].Name)
		services := slices.Clone(b.Stacks[i].Services)
		for k := range services {
			s, was := &services[k], deployed.Stack.Service(services[k].Name)
			s.Routes = slices.Clone(s.Routes)
			for n := range s.Routes {
				r := &s.Routes[n]
				isSame := func(old manifest.Route) bool {
					return !old.ImagePort && old.Port == r.Port && old.Match("") == r.Match("")
				}
				isKept := r.ImagePort && deployed.MayBeOld && was != nil && slices.ContainsFunc(was.Routes, isSame)
				if isKept && !hasOlderNode {
					out.Problems = append(slices.Clip(out.Problems), portKeptNotice(&b.Stacks[i], s.Name, n))
					manifest.SortProblems(out.Problems)
				}
				r.ImagePort = r.ImagePort && !isKept && !hasOlderNode
			}
		}
		out.Stacks[i].Services = services
	}
	if !isCloned {
		return b
	}
	return &out
}

func portKeptNotice(stack *manifest.Stack, service string, route int) manifest.Problem {
	pos := stack.Origin(manifest.RouteField(service, route))
	return manifest.Problem{
		Severity: manifest.Notice, Rule: portKeptRule, Stack: stack.Name, Service: service, File: pos.File, Line: pos.Line,
		Message: "the route stays on port 80, where an earlier version of gitopsd deployed it; set its port",
	}
}
