// Package routes derives the HTTP routes of a cluster from its state: which route serves a host and
// path, which tasks it leads to, and whether a stack may claim it. The package is pure.
package routes

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Index tracks the services that have routes, without scanning all services for each log entry.
// The zero value is ready to use.
type Index struct {
	// IncludesEjected adds the stacks that Docker has taken over, whose routes are no longer served.
	IncludesEjected bool

	seen   uint64
	routed map[string]bool

	joined   joinedNetworks
	joinedAt uint64 // the index of the view that it was built from
}

// Services returns the sorted keys of the services that have routes.
func (x *Index) Services(v *state.View) []string {
	changed, complete := v.Since(x.seen, "services")
	if x.routed == nil || !complete {
		x.routed, changed = map[string]bool{}, nil
		for key := range v.Services.All() {
			changed = append(changed, key)
		}
	}
	x.seen = v.Index
	for _, key := range changed {
		delete(x.routed, key)
		e := v.Services.Ref(key)
		if e != nil && len(v.ServiceSpec(e.Value.Target).Routes)+len(v.ServiceSpec(e.Value.Former).Routes) > 0 {
			x.routed[key] = true
		}
	}
	return slices.DeleteFunc(state.Keys(x.routed), func(key string) bool {
		return !x.IncludesEjected && v.IsEjected(lookup.StackName(key))
	})
}

// Route is a route of a deployed service. It points into the view and must not be modified.
type Route struct {
	*manifest.Route
	Stack   string
	Service *endpoints.Service
	// ShadowedBy is the key of the service that receives the route's requests instead, or empty.
	ShadowedBy string

	view  *state.View
	rules *ruleIndex
}

// Address returns the URL of the route.
func (r Route) Address() string { return r.URL(r.Service.Manifest.Name) }

// HasConflict reports whether the route is shadowed, other than by a move that is in progress.
func (r Route) HasConflict() bool {
	isGiving := func(key string) bool {
		return lookup.Service(r.view, key).Former != "" || isBeingRemoved(r.view, key)
	}
	return r.ShadowedBy != "" && !isGiving(r.ShadowedBy) && !isGiving(r.Service.Key)
}

func isBeingRemoved(v *state.View, key string) bool {
	name, service, _ := strings.Cut(key, "/")
	stack := v.Stacks.Ref(name)
	if stack == nil || stack.Value.Applied == nil {
		return false
	}
	return change.DepartureOf(&stack.Value, lookup.Applied(v, name), service).WillBeRemoved()
}

// List returns the routes of the services. Two services can have the same route while it moves
// between them, or after a manual rollback. All but one are then shadowed, unless they form a split.
func List(v *state.View, o endpoints.Observer, keys []string) []Route {
	services, ranks := make([]endpoints.Service, len(keys)), map[string]int{}
	for i, key := range keys {
		services[i] = endpoints.Find(v, o, key)
		ranks[key] = rank(v, &services[i])
		if services[i].IsIsolated { // network policy lets the proxy pass
			services[i].Tasks = nil
		}
	}
	slices.SortStableFunc(services, func(a, b endpoints.Service) int { return cmp.Compare(ranks[a.Key], ranks[b.Key]) })
	var out []Route
	rules := &ruleIndex{}
	for i := range services {
		s := &services[i]
		stack, _, _ := strings.Cut(s.Key, "/")
		for k := range s.Manifest.Routes {
			out = append(out, Route{Route: &s.Manifest.Routes[k], Stack: stack, Service: s, view: v, rules: rules})
		}
	}
	markShadowed(out)
	slices.SortStableFunc(out, func(a, b Route) int { return cmp.Compare(a.Service.Key, b.Service.Key) })
	return out
}

// rank orders services that have the same route. The lowest serves it.
func rank(v *state.View, s *endpoints.Service) int {
	const current, leaving, opening, unready, pinned = 0, 1, 2, 3, 4
	stack := v.Stacks.Ref(lookup.StackName(s.Key))
	base := 0 // a rollback can also move a route between the services of the pinned stack
	if stack == nil || stack.Value.Pinned != nil {
		base = pinned
	}
	canAnswer := func(t endpoints.Task) bool { // an older task may know nothing of the route
		return !t.ListensNowhere() && (len(t.Manifest.Routes) > 0 || s.Former != "")
	}
	switch {
	case len(endpoints.Ready(s.Tasks)) == 0:
		return base + unready
	case !slices.ContainsFunc(endpoints.Ready(s.Tasks), canAnswer):
		return base + opening
	case stack == nil || stack.Value.Removing || stack.Value.Unlisted || stack.Value.Applied == nil || s.Former != "":
		return base + leaving
	}
	if release, _ := v.Releases.Get(stack.Value.Applied.Release); release.Value.Services[s.Manifest.Name] != s.Target {
		return base + leaving
	}
	return base + current
}

// On returns the route as a task's own spec defines it, so that an update can change the port.
func (r Route) On(t endpoints.Task) *manifest.Route {
	own := r.definedFor(t)
	if !own.ImagePort || r.view == nil {
		return own
	}
	resolved := *own
	resolved.Port = PortOn(r.view, own, t)
	return &resolved
}

// PortOn returns the port of a task to which a route leads.
func PortOn(v *state.View, r *manifest.Route, t endpoints.Task) uint16 {
	return converge.RoutePort(r, t.Manifest, lookup.Report(v, t.ID))
}

func (r Route) definedFor(t endpoints.Task) *manifest.Route {
	matchesByPort := r.Internal && r.Frontend == ""
	if t.Manifest == r.Service.Manifest || matchesByPort {
		return r.Route
	}
	for i := range t.Manifest.Routes {
		own := &t.Manifest.Routes[i]
		samePlace := own.Host == r.Host && own.Path == r.Path
		if samePlace && own.Port != 0 && own.Match("") == r.Match("") {
			return own
		}
	}
	return r.Route
}

func (r Route) helper(v *state.View, o endpoints.Observer, key string) (s endpoints.Service, ok bool) {
	if !strings.Contains(key, "/") {
		key = state.ServiceKey(r.Stack, key)
	}
	if s = endpoints.Find(v, o, key); s.Manifest == nil {
		return s, false
	}
	return s, change.SharesNetwork(r.Service.Manifest, s.Manifest) || strings.HasPrefix(key, r.Stack+"/")
}

// TaskAddr returns the address at which the proxy on a node reaches a task, or the zero Addr.
func TaskAddr(v *state.View, t endpoints.Task, from string) (addr netip.Addr) {
	if t.Manifest.NetworkMode == "host" {
		if t.Node == from {
			return netip.AddrFrom4([4]byte{127, 0, 0, 1})
		}
		node, _ := v.Nodes.Get(t.Node)
		addr, _ = netip.ParseAddr(node.Value.Addr)
		return addr
	}
	if t.Node != from && HasRepeatedAddress(v, t) {
		return netip.Addr{}
	}
	return t.Addr(routedNetwork(v, t))
}

// routedNetwork returns the network on which proxies reach a task, or "".
func routedNetwork(v *state.View, t endpoints.Task) (network string) {
	for _, at := range t.Manifest.Networks {
		n := v.Networks.Ref(at.Network)
		if n == nil || n.Value.On(t.Node).Macvlan != nil || !t.Addr(at.Network).IsValid() {
			continue
		}
		network = at.Network
		if !n.Value.On(t.Node).Internal { // replies follow the default route
			break
		}
	}
	return network
}
