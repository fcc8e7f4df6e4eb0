package dockerapi

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
	"github.com/gitopsd/gitopsd/cluster/network/reach"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file shows Traefik the virtual IP of a service with one stop-first replica. An update then changes none of its
// routes, and its requests wait for the successor.

// canUseVirtualIPs reports whether a task is Traefik itself, and not a proxy of its socket, and has the node's routes.
func canUseVirtualIPs(v *state.View, id string) bool {
	t, _ := v.Tasks.Get(id)
	spec := v.ServiceSpec(t.Value.Spec)
	return discovery.IsDockerTraefik(spec) && reach.RoutingOf(spec) == names.RoutingManaged
}

// virtualIPsOf returns, by network, the addresses that the scope shows for all tasks of a service.
func (s *snapshot) virtualIPsOf(svc endpoints.Service) map[string]netip.Addr {
	if s.scope.traefik == "" || !isSingleStopFirst(svc) || !endpoints.MayWait(s.view, svc.Service, svc.Manifest) {
		return nil
	}
	proxy, _ := s.view.Tasks.Get(s.scope.traefik)
	vips := map[string]netip.Addr{}
	for network := range proxy.Value.Addrs {
		n, _ := s.view.Networks.Get(network)
		subnet, _ := netip.ParsePrefix(n.Value.On(proxy.Value.Node).Subnet)
		if vip, err := netip.ParseAddr(svc.VIPs[network]); err == nil && !subnet.Contains(vip) {
			vips[network] = vip
		}
	}
	return vips
}

// isSingleStopFirst reports whether a service has one task at a time, which its virtual IP leads straight to.
func isSingleStopFirst(svc endpoints.Service) bool {
	spec := svc.Manifest
	stopsFirst := !spec.Update.StartFirst || spec.Single() || svc.Gap.Gen != 0 // its data may override the order
	isSingle := spec.Replicas == 1 && !spec.IsGlobal() && spec.Autoscale == nil && len(spec.Canary) == 0 && spec.BlueGreen == nil
	isRedirected := len(spec.Frontends) > 0 || slices.ContainsFunc(spec.Routes, func(r manifest.Route) bool { return r.Internal })
	return stopsFirst && isSingle && !isRedirected && !slices.ContainsFunc(spec.Containers, isProbedByTraefik)
}

// isProbedByTraefik reports whether Traefik checks a container itself. A probe that failed in the gap would keep an
// unchanged server out until the next one.
func isProbedByTraefik(c manifest.Container) bool {
	return slices.ContainsFunc(state.Keys(c.Labels), func(key string) bool {
		return strings.HasPrefix(key, "traefik.") && strings.Contains(strings.ToLower(key), ".healthcheck.")
	})
}

// bridgeGap shows both tasks of a gap as healthy. Traefik lists containers and then inspects each, so it must find one of
// them whenever the stop comes.
func bridgeGap(svc endpoints.Service, tasks []*task) {
	if !slices.ContainsFunc(svc.Tasks, func(t endpoints.Task) bool { return t.IsAwaited }) {
		return
	}
	for _, t := range tasks {
		isPredecessor := t.Gen < svc.Gap.Gen && t.hasContainers() && !t.started().IsZero()
		if svc.Gap.Awaits(t.Gen) || isPredecessor {
			t.isReady = true
			t.report.Value.Phase = state.PhaseRunning
		}
	}
}

// keepsHostRoutes reports whether Traefik should keep its routes while the only task of a service in the host's network is
// replaced. The address stays the same, and Traefik would restore a removed route up to two seconds late.
func (s *snapshot) keepsHostRoutes(svc endpoints.Service) bool {
	hasReadiness := func(c manifest.Container) bool { return c.Readiness != nil }
	awaitsVerdict := func(t endpoints.Task) bool {
		return t.Done.IsZero() && len(state.CopiesOfTask(s.view, t.Stack, t.ID)) > 0
	}
	isPlain := svc.Manifest.NetworkMode == "host" && isSingleStopFirst(svc) && !slices.ContainsFunc(svc.Manifest.Containers, hasReadiness)
	isHeld := svc.Hold != "" || svc.Stable == "" || slices.ContainsFunc(svc.Tasks, awaitsVerdict)
	return s.scope.traefik != "" && isPlain && !isHeld
}

// bridgeRestart shows the tasks as healthy if one of them is meant to run, none is ready, and no health check objects.
func bridgeRestart(tasks []*task) {
	isWanted := func(t *task) bool { return t.Desired != state.DesiredStop }
	isDecided := func(t *task) bool {
		health := t.report.Value.Health
		return t.isReady || health == state.HealthStarting || health == state.HealthUnhealthy
	}
	if !slices.ContainsFunc(tasks, isWanted) || slices.ContainsFunc(tasks, isDecided) {
		return
	}
	for _, t := range tasks {
		if t.hasContainers() {
			t.isReady = true
			t.report.Value.Phase = state.PhaseRunning
		}
	}
}
