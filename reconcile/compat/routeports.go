package compat

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const portKeptRule = "route-port-kept"

// keepDefaultPorts leaves a service on port 80 if it was deployed with a route to that port before the image's port
// became the default.
func keepDefaultPorts(v *state.View, next *manifest.Stack) (notices []manifest.Problem) {
	usesImagePort := func(r manifest.Route) bool { return r.ImagePort }
	hasImagePort := func(s manifest.Service) bool { return slices.ContainsFunc(s.Routes, usesImagePort) }
	if !slices.ContainsFunc(next.Services, hasImagePort) {
		return nil
	}
	deployed := FindDeployed(v, next.Name)
	next.Services = slices.Clone(next.Services)
	for k := range next.Services {
		s := &next.Services[k]
		was := deployed.Stack.Service(s.Name)
		s.Routes = slices.Clone(s.Routes)
		for n := range s.Routes {
			r := &s.Routes[n]
			isSame := func(old manifest.Route) bool {
				return !old.ImagePort && old.Port == r.Port && old.Match("") == r.Match("")
			}
			isKept := r.ImagePort && deployed.MayBeOld && was != nil && slices.ContainsFunc(was.Routes, isSame)
			if isKept {
				const message = "the route stays on port 80, where an earlier version of gitopsd deployed it; set its port"
				notices = append(notices, NoticeAt(next, s.Name, manifest.RouteField("", n), portKeptRule, message))
			}
			r.ImagePort = r.ImagePort && !isKept
		}
	}
	return notices
}
