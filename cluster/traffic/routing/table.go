package routing

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/network/ingress"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// layout is what one node's proxy should serve, apart from secrets.
type layout struct {
	table        *ingress.Table
	sockets      []ingress.Socket
	destinations []netip.AddrPort // of internal routes
	localPorts   []taskPort       // of this node's tasks, also for routes that only other nodes serve

	certificateNames map[string]string // by host
	isPublic         bool              // the node serves public routes

	view     *state.View
	node     string
	observer endpoints.Observer
	settings routes.IngressSettings
	services []endpoints.Service // built on first use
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
	l.table.Lost = lostTasks(v, node)
	self, _ := v.Nodes.Get(node)
	all := routes.List(v, o, services)
	isSkipped := routes.SkippedNodes(v)[self.Value.Name] != ""
	if l.isPublic = !self.Value.Restricted && !isSkipped && !v.IsSecondary(node); l.isPublic {
		l.certificateNames = certificateNames(v, httpsHosts(all, &l.settings), &l.settings)
	}
	for _, r := range withPassThrough(all) {
		if r.ShadowedBy == "" && (r.Internal || (l.isPublic && r.Host != l.settings.UIHost)) {
			l.add(r)
		}
		stable, canary, _ := tasksBehind(r)
		l.addLocalPorts(append(stable, canary...), r, func(t endpoints.Task) uint16 { return r.On(t).Port })
		for _, helper := range r.AllHelpers(o) {
			l.addLocalPorts(endpoints.Serving(helper.Service.Tasks), r, func(endpoints.Task) uint16 { return helper.Port })
		}
	}
	return l
}

// lostTasks lists the tasks on other nodes that are gone.
func lostTasks(v *state.View, self string) (tasks []string) {
	gone := map[string]bool{}
	for id, e := range v.Nodes.All() {
		if e.Value.Gone != nil && id != self {
			gone[id] = true
		}
	}
	if len(gone) == 0 {
		return nil
	}
	for id, e := range v.Tasks.All() {
		if gone[e.Value.Node] {
			tasks = append(tasks, id)
		}
	}
	return tasks
}

func (l *layout) addLocalPorts(tasks []endpoints.Task, r routes.Route, portOf func(endpoints.Task) uint16) {
	for _, t := range tasks {
		if t.Node != l.node || r.ShadowedBy != "" {
			continue
		}
		if addr := routes.TaskAddr(l.view, t, l.node); addr.IsValid() {
			l.localPorts = append(l.localPorts, taskPort{t.ID, netip.AddrPortFrom(addr, portOf(t))})
		}
	}
}

// withPassThrough adds a default route to each port that has internal routes for only some requests.
func withPassThrough(all []routes.Route) []routes.Route {
	exists := map[string]bool{}
	for _, r := range all {
		exists[r.Match(r.Service.Key)] = true
	}
	for _, r := range all {
		if !r.Internal || r.Frontend != "" { // a Kubernetes Service gets its default routes when it is rendered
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
	out := ingress.Route{Route: *r.Route, Service: r.Service.Key, Sleep: r.Service.Manifest.Sleep}
	stable, canary, weight := tasksBehind(r)
	stableKey, canaryKey := counterKeys(r.Service.Key, r.Service.Service)
	out.Pool = l.addPool(ingress.Pool{
		Stable: ingress.Group{Counter: stableKey, Backends: l.backends(stable, r.On)},
		Canary: ingress.Group{Counter: canaryKey, Backends: l.backends(canary, r.On)},
		Weight: weight,
	})
	out.IsLastResort = r.Weight > 0 && !r.Service.CanAnswer()
	if at := slices.IndexFunc(r.Service.Tasks, func(t endpoints.Task) bool { return t.IsAwaited }); at >= 0 {
		out.Successor, out.WaitLimit = r.Service.Tasks[at].ID, state.WaitLimit
		out.IsServedMeanwhile = len(endpoints.Keeping(r.Service.Tasks, "tcp")) > 0
	}
	out.Port = cmp.Or(r.FrontendPort, r.Port)
	l.addRules(&out, r)
	l.addSockets(r.Route)
	for _, text := range l.internalAddresses(r) {
		if vip, err := netip.ParseAddr(text); err == nil {
			out.VIPs = append(out.VIPs, vip)
			l.destinations = appendNew(l.destinations, netip.AddrPortFrom(vip, out.Port))
			l.sockets = appendNew(l.sockets, ingress.Socket{Kind: ingress.Internal, Addr: "127.0.0.1:0"})
		}
	}
	l.table.Routes = append(l.table.Routes, out)
	if r.Internal && r.Frontend == "" && len(r.Service.Manifest.Frontends) > 0 {
		l.addClusterIPs(out)
	}
}

// internalAddresses returns the sorted virtual IPs that lead to a route, which must be internal.
func (l *layout) internalAddresses(r routes.Route) []string {
	if !r.Internal {
		return nil
	}
	if l.services == nil {
		l.services = endpoints.Services(l.view, l.observer)
	}
	if r.Frontend != "" {
		return l.frontendAddresses(r)
	}
	at := slices.IndexFunc(l.services, func(s endpoints.Service) bool { return s.Key == r.Service.Key })
	if at < 0 {
		return nil
	}
	return slices.Sorted(slices.Values(l.services[at].VirtualIPs("")))
}

// frontendAddresses returns the cluster IP that a route names, if its routes are in force.
func (l *layout) frontendAddresses(r routes.Route) (all []string) {
	for _, ip := range endpoints.ClusterIPs(l.view) {
		isNamed := ip.Name == r.Frontend && ip.Network == r.Service.PodNetwork()
		if isNamed && endpoints.Destinations(ip, r.FrontendPort, l.services) != nil {
			all = append(all, ip.Addr)
		}
	}
	return all
}

// addClusterIPs repeats an internal route for each cluster IP port that forwards to it.
func (l *layout) addClusterIPs(route ingress.Route) {
	for _, ip := range endpoints.ClusterIPs(l.view) {
		addr, err := netip.ParseAddr(ip.Addr)
		owner, ports := endpoints.RoutedPorts(ip, endpoints.Behind(ip, l.services))
		for _, port := range state.Keys(ports) {
			leadsToRoute := err == nil && owner.Key == route.Service && ports[port] == route.Port
			if leadsToRoute && endpoints.Destinations(ip, port, l.services) == nil {
				alias := route
				alias.VIPs = []netip.Addr{addr}
				alias.Port = port
				l.table.Routes = append(l.table.Routes, alias)
				l.destinations = appendNew(l.destinations, netip.AddrPortFrom(addr, port))
			}
		}
	}
}

func (l *layout) addSockets(r *manifest.Route) {
	for _, port := range l.settings.Ports(r) {
		socket := ingress.Socket{Kind: ingress.HTTP, Addr: publicAddr(port)}
		if port == l.settings.HTTPSPort {
			socket.Kind = ingress.HTTPS
		}
		l.sockets = appendNew(l.sockets, socket)
	}
}

// addRules resolves the route's named rules and the services that it calls.
func (l *layout) addRules(out *ingress.Route, r routes.Route) {
	rules, undefined := r.Rules()
	out.IsClosed, out.Filters = len(undefined) > 0, nil
	for i := range rules {
		rule, target := &rules[i], out
		if rule.Name != "" {
			out.Rules = append(out.Rules, ingress.Route{Route: manifest.Route{
				BasicAuth: rule.BasicAuth, ForwardAuth: rule.ForwardAuth, AllowFrom: rule.AllowFrom, RateLimit: rule.RateLimit,
			}})
			target = &out.Rules[len(out.Rules)-1]
		}
		for _, helper := range r.Helpers(rule, l.observer) {
			at := func(endpoints.Task) *manifest.Route { return &manifest.Route{Port: helper.Port} }
			portOf := func(endpoints.Task) string { return endpoints.SocketName(helper.Port, "tcp") }
			serving := endpoints.Listening(endpoints.Serving(helper.Service.Tasks), portOf)
			pool := l.addPool(ingress.Pool{Stable: ingress.Group{Backends: l.backends(serving, at)}})
			if helper.Key == routes.ForwardAuthKey {
				target.AuthPool = pool
			} else {
				out.ErrorPool = cmp.Or(out.ErrorPool, pool)
			}
		}
		out.Filters = mergeFilters(out.Filters, rule.Filters)
	}
}

// mergeFilters combines filters, of which the first win. Either may be nil.
func mergeFilters(first, second *manifest.Filters) *manifest.Filters {
	if first == nil || second == nil {
		return cmp.Or(first, second)
	}
	merge := func(first, second map[string]string) map[string]string {
		out := map[string]string{}
		maps.Copy(out, second)
		maps.Copy(out, first)
		return out
	}
	return &manifest.Filters{
		RequestHeaders:  merge(first.RequestHeaders, second.RequestHeaders),
		ResponseHeaders: merge(first.ResponseHeaders, second.ResponseHeaders),
		Compress:        first.Compress || second.Compress,
		ErrorPages:      cmp.Or(first.ErrorPages, second.ErrorPages),

		AddRequestHeaders:  merge(first.AddRequestHeaders, second.AddRequestHeaders),
		AddResponseHeaders: merge(first.AddResponseHeaders, second.AddResponseHeaders),
	}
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
			b := ingress.Backend{Task: t.ID, Addr: netip.AddrPortFrom(addr, r.Port), H2C: r.H2C}
			if r.HTTPS {
				b.ServerName = strings.TrimPrefix(r.Host, "*.")
			}
			out = append(out, b)
		}
	}
	return out
}

// tasksBehind is [splitVersions] for a route. A redirect has no tasks, because the proxy answers it.
func tasksBehind(r routes.Route) (stable, canary []endpoints.Task, weight int) {
	if r.Redirect.To != "" {
		return nil, nil, 0
	}
	portOf := func(t endpoints.Task) string { return endpoints.SocketName(r.On(t).Port, "tcp") }
	return splitVersions(r.Service, endpoints.Listening(endpoints.Serving(r.Service.Tasks), portOf))
}

// splitVersions divides the serving tasks, and returns the canary's percentage of the requests.
func splitVersions(s *endpoints.Service, serving []endpoints.Task) (stable, canary []endpoints.Task, weight int) {
	hasCanary := s.Manifest.BlueGreen == nil && rollout.Canary(*s.Service, s.Manifest)
	for _, t := range serving {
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
	if r := svc.Review; r != nil && r.Stable == nil { // the requests before the new values have yet to be measured
		step = fmt.Sprintf("%s %.12s %d 0", key, r.Former, r.FormerStarted.UnixMilli())
	}
	return step + " stable", step + " canary"
}
