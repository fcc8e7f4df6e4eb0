package routing

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/network/ingress"
	"github.com/gitopsd/gitopsd/reconcile/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// layout is what one node's proxy should serve, apart from secrets.
type layout struct {
	table        *ingress.Table
	sockets      []ingress.Socket
	destinations []netip.AddrPort // of internal routes

	view     *state.View
	node     string
	observer endpoints.Observer
	settings routes.IngressSettings
}

func newLayout(v *state.View, node string, o endpoints.Observer, services []string) *layout {
	l := &layout{view: v, node: node, observer: o, settings: routes.SettingsOf(v).Value}
	l.table = &ingress.Table{
		HTTPSPort:     l.settings.HTTPSPort,
		ProxyProtocol: l.settings.ProxyProtocol,
		Pools:         map[string]ingress.Pool{},
	}
	for _, text := range l.settings.TrustedProxies {
		if prefix, err := netip.ParsePrefix(text); err == nil {
			l.table.TrustedProxies = append(l.table.TrustedProxies, prefix)
		}
	}
	self, _ := v.Nodes.Get(node)
	for _, r := range withPassThrough(routes.List(v, o, services)) {
		if r.ShadowedBy == "" && (r.Internal || !self.Value.Restricted) {
			l.add(r)
		}
	}
	return l
}

// withPassThrough adds a default route to each port that has internal routes for only some requests.
func withPassThrough(all []routes.Route) []routes.Route {
	exists := map[string]bool{}
	for _, r := range all {
		exists[r.Match(r.Service.Key)] = true
	}
	for _, r := range all {
		if !r.Internal {
			continue
		}
		r.Route = &manifest.Route{Internal: true, Port: r.Port, H2C: r.H2C}
		if match := r.Match(r.Service.Key); !exists[match] {
			exists[match], all = true, append(all, r)
		}
	}
	return all
}

func appendNew[T comparable](list []T, element T) []T {
	if slices.Contains(list, element) {
		return list
	}
	return append(list, element)
}

func publicAddr(port uint16) string { return fmt.Sprint(":", port) }

func (l *layout) add(r routes.Route) {
	out := ingress.Route{Route: *r.Route, Service: r.Service.Key}
	stable, canary, weight := splitVersions(r.Service)
	stableKey, canaryKey := counterKeys(r.Service.Key, r.Service.Service)
	out.Pool = l.addPool(ingress.Pool{
		Stable: ingress.Group{Counter: stableKey, Backends: l.backends(stable, r.On)},
		Canary: ingress.Group{Counter: canaryKey, Backends: l.backends(canary, r.On)},
		Weight: weight,
	})
	if auth, ok := r.AuthService(l.view, l.observer); ok {
		target := func(endpoints.Task) *manifest.Route { return &manifest.Route{Port: r.ForwardAuth.Port} }
		group := ingress.Group{Backends: l.backends(endpoints.Ready(auth.Tasks), target)}
		out.AuthPool = l.addPool(ingress.Pool{Stable: group})
	}
	for _, port := range l.settings.Ports(r.Route) {
		socket := ingress.Socket{Kind: ingress.HTTP, Addr: publicAddr(port)}
		if port == l.settings.HTTPSPort {
			socket.Kind = ingress.HTTPS
		}
		l.sockets = appendNew(l.sockets, socket)
	}
	for _, text := range slices.Sorted(maps.Values(r.Service.VIPs)) {
		if vip, err := netip.ParseAddr(text); err == nil && r.Internal {
			out.VIPs = append(out.VIPs, vip)
			l.destinations = appendNew(l.destinations, netip.AddrPortFrom(vip, r.Port))
			l.sockets = appendNew(l.sockets, ingress.Socket{Kind: ingress.Internal, Addr: "127.0.0.1:0"})
		}
	}
	l.table.Routes = append(l.table.Routes, out)
}

// addPool returns a key that routes with equal pools share.
func (l *layout) addPool(p ingress.Pool) string {
	key := manifest.Hash(p)[:32]
	l.table.Pools[key] = p
	return key
}

func (l *layout) backends(tasks []endpoints.Task, routeOn func(endpoints.Task) *manifest.Route) []ingress.Backend {
	var out []ingress.Backend
	for _, t := range tasks {
		if addr, r := routes.TaskAddr(l.view, t, l.node), routeOn(t); addr.IsValid() {
			out = append(out, ingress.Backend{Task: t.ID, Addr: netip.AddrPortFrom(addr, r.Port), H2C: r.H2C})
		}
	}
	return out
}

// splitVersions divides the ready tasks, and returns the canary's percentage of the requests.
func splitVersions(s *endpoints.Service) (stable, canary []endpoints.Task, weight int) {
	hasCanary := s.Manifest.BlueGreen == nil && rollout.Canary(*s.Service, s.Manifest)
	for _, t := range endpoints.Ready(s.Tasks) {
		if hasCanary && t.Spec == s.Target {
			canary = append(canary, t)
		} else {
			stable = append(stable, t)
		}
	}
	weight, isWeighted := rollout.Share(s.Service, s.Manifest, len(canary), len(stable))
	if !isWeighted && len(canary) > 0 {
		weight = max(1, 100*len(canary)/(len(canary)+len(stable)))
	}
	return stable, canary, weight
}

// counterKeys names the counters of a service's versions. The names change with each rollout step.
func counterKeys(key string, svc *state.Service) (stable, canary string) {
	step := fmt.Sprintf("%s %.12s %d %d", key, svc.Target, svc.Started.UnixMilli(), svc.Stage)
	return step + " stable", step + " canary"
}
