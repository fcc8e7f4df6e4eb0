package dockerapi

import (
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// servers returns the addresses of the healthy containers of the stack shop, as Traefik or another client sees them.
func (f *fixture) servers(traefik string) (addrs []string) {
	s := buildSnapshot(f.View(), scope{source: "home", traefik: traefik})
	for _, c := range s.containers {
		if c.task.Stack == "shop" && c.health() == "healthy" {
			addrs = append(addrs, s.endpointsOf(c)["front"].IPAddress.String())
		}
	}
	return addrs
}

func TestUpdateChangesNoRouteOfTraefik(t *testing.T) {
	f := newFixture(t)
	const vip = "10.209.0.1"
	svc := state.Service{Target: "spec", Balanced: true, VIPs: map[string]string{"front": vip}}
	expect := func(when string, ofTraefik, ofOthers int) {
		t.Helper()
		f.apply(state.Set("shop/web", svc))
		traefik, others := f.servers(f.client.task), f.servers("")
		if !slices.Equal(traefik, slices.Repeat([]string{vip}, ofTraefik)) || len(others) != ofOthers || slices.Contains(others, vip) {
			t.Errorf("%s: Traefik sees %q, and others %q", when, traefik, others)
		}
	}
	expect("before", 1, 1)
	svc.Gap = state.Gap{Gen: 2, Waits: true}
	f.setTask("shop", 2, state.DesiredReady, state.PhaseCreated)
	expect("prepared", 1, 1)
	f.setTask("shop", 1, state.DesiredStop, state.PhaseStopping)
	expect("stopping", 2, 0)
	f.setTask("shop", 1, state.DesiredStop, state.PhaseGone)
	expect("stopped", 1, 0)
	svc.Gap.Waits = false
	expect("after the limit", 0, 0)
	f.setTask("shop", 2, state.DesiredRun, state.PhaseRunning)
	expect("after", 1, 1)

	for name, edit := range map[string]func(*manifest.Service){
		"two replicas":   func(s *manifest.Service) { s.Replicas = 2 },
		"the key":        func(s *manifest.Service) { s.RefusesOnUpdate = true },
		"an inner route": func(s *manifest.Service) { s.Routes = []manifest.Route{{Internal: true, Port: 80}} },
		"its own check": func(s *manifest.Service) {
			s.Containers = []manifest.Container{{Name: "web", Labels: map[string]string{
				"traefik.http.services.web.loadBalancer.healthCheck.path": "/",
			}}}
		},
	} {
		spec := *f.View().ServiceSpec("spec")
		edit(&spec)
		svc.Target = name
		f.apply(state.Set(name, state.Spec{Service: spec}), state.Set("shop/web", svc))
		if got := f.servers(f.client.task); !slices.Equal(got, []string{"10.0.0.2"}) {
			t.Errorf("%s: Traefik sees %q", name, got)
		}
	}
}

func TestUpdateInTheHostNetworkKeepsTheRouteOfTraefik(t *testing.T) {
	f := newFixture(t)
	spec := *f.View().ServiceSpec("spec")
	spec.NetworkMode = "host"
	f.apply(state.Set("spec", state.Spec{Service: spec}), state.Set("shop/web", state.Service{Target: "spec", Stable: "spec"}))
	f.setTask("shop", 2, state.DesiredReady, state.PhaseCreated)
	f.setTask("shop", 1, state.DesiredStop, state.PhaseGone)
	if traefik, others := f.servers(f.client.task), f.servers(""); len(traefik) != 1 || len(others) != 0 {
		t.Errorf("in the gap, Traefik sees %q, and others %q", traefik, others)
	}
	f.setTask("shop", 2, state.DesiredStop, state.PhaseStopping)
	if traefik := f.servers(f.client.task); len(traefik) != 0 {
		t.Errorf("Traefik sees %q of a stopped service", traefik)
	}
}
