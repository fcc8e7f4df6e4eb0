package routing

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const maxNotices = 3 // per stack, reason and severity

// describer builds the status of routes from one view.
type describer struct {
	lacksNode bool // no node serves public routes
	view      *state.View
	now       time.Time
	settings  routes.IngressSettings
	proxies   map[string]proxyStatus          // by node name
	faults    map[string]map[string]portFault // by node ID and portKey
	notices   []api.Notice
	names     map[string]string                  // of certificates, by host
	origins   map[string]map[string]manifest.Pos // by stack, loaded on first use
}

// describeRoutes returns the routes and their problems.
func (r *router) describeRoutes(v *state.View) ([]api.RouteInfo, []api.Notice) {
	out := []api.RouteInfo{}
	if !r.isUsed.Load() {
		return out, nil
	}
	d := describer{view: v, now: r.Now().Wall, settings: routes.SettingsOf(v).Value}
	d.proxies, d.origins = map[string]proxyStatus{}, map[string]map[string]manifest.Pos{}
	d.faults = map[string]map[string]portFault{}
	d.lacksNode = lacksServingNode(v)
	for id, node := range v.Nodes.All() {
		faults, _ := portFaults.OnNode(id).Get(v, singleton)
		d.faults[id] = faults.Value
		if e, ok := proxies.OnNode(id).Get(v, singleton); ok && node.Value.Gone == nil {
			d.proxies[node.Value.Name] = e.Value
		}
	}
	d.checkUntrustedProxies()
	all := routes.List(v, endpoints.Observer{}, new(routes.Index).Services(v))
	d.names = certificateNames(v, httpsHosts(all, &d.settings), &d.settings)
	if ui := (&manifest.Route{Host: d.settings.UIHost}); ui.Host != "" {
		info := api.RouteInfo{URL: ui.URL(""), Host: ui.Host, TLS: modeOf(ui, &d.settings)}
		d.checkProxies(&info, routes.Route{Route: ui})
		d.checkCertificate(&info)
	}
	for _, route := range all {
		stable, canary, weight := tasksBehind(route)
		info := api.RouteInfo{
			URL:      route.Address(),
			Stack:    route.Stack,
			Service:  route.Service.Manifest.Name,
			Host:     route.Host,
			Path:     route.Path,
			Headers:  state.Keys(route.Headers),
			Port:     route.Port,
			Internal: route.Internal,
			Tasks:    len(stable) + len(canary),
			Weight:   weight,
			TLS:      modeOf(route.Route, &d.settings),
		}
		info.Exact, info.PathRegex, info.Access = route.Exact, route.PathRegex, route.Access
		info.SplitWeight = route.Weight
		info.Asleep = route.Service.IsAsleep()
		if len(stable) > 0 && route.ImagePort {
			info.Port = route.On(stable[0]).Port
		} else if route.ImagePort { // only a task knows it
			info.Port = 0
		}
		d.checkRoute(&info, route)
		d.checkProxies(&info, route)
		if route.ShadowedBy == "" {
			d.checkTasks(&info, route, append(stable, canary...))
			d.checkCertificate(&info)
		}
		out = append(out, info)
	}
	return out, d.notices
}

// addProblem adds a problem to a route and, if it has a severity, to the notices.
func (d *describer) addProblem(info *api.RouteInfo, severity api.Severity, id, format string, args ...any) {
	d.addReason(info, severity, reasonf(id, format, args...))
}

func reasonf(id, format string, args ...any) state.Reason {
	return state.Reason{ID: id, Message: fmt.Sprintf(format, args...)}
}

// addReason is like addProblem, for a problem that may have a next step.
func (d *describer) addReason(info *api.RouteInfo, severity api.Severity, why state.Reason) {
	if d.origins[info.Stack] == nil {
		e, _ := routes.Origins.Get(d.view, info.Stack)
		d.origins[info.Stack] = e.Value
	}
	why.Message = routes.Locate(d.origins[info.Stack][info.URL], "route "+info.URL+": "+why.Message)
	info.Problems = append(info.Problems, why)
	if severity != "" {
		d.notices = append(d.notices, api.Notice{Stack: info.Stack, Service: info.Service, Reason: why, Severity: severity})
	}
}

func (d *describer) checkRoute(info *api.RouteInfo, r routes.Route) {
	if r.HasConflict() {
		d.addProblem(info, api.SeverityWarning, catalog.RouteConflict,
			"%s has the same route and receives its requests", r.ShadowedBy)
	}
	if r.Internal && len(r.Service.VIPs) == 0 {
		d.addReason(info, api.SeverityWarning, reasonf(catalog.RouteProxy, "the service has no virtual IP").
			Advise("run `gitopsctl network enable %s`", r.Stack))
	}
	rules, undefined := r.Rules()
	for _, name := range undefined {
		d.addReason(info, api.SeverityCritical, reasonf(catalog.RouteAuth, "it rejects all clients, because no deployed stack of its source "+
			"defines the access rule %s", name).Advise("add it under the top-level x-gitops: accessRules"))
	}
	for i := range rules {
		if users, _ := userLists.Get(d.view, rules[i].BasicAuth); users.Value.Error != "" {
			d.addProblem(info, api.SeverityCritical, catalog.RouteAuth, "%s", users.Value.Error)
		}
	}
	for _, helper := range r.AllHelpers(endpoints.Observer{}) {
		switch {
		case helper.Service.Manifest != nil:
			portOf := func(endpoints.Task) uint16 { return helper.Port }
			d.checkPorts(info, endpoints.Ready(helper.Service.Tasks), portOf, helper.Key+".port")
		case helper.Key == routes.ForwardAuthKey:
			d.addProblem(info, api.SeverityCritical, catalog.RouteAuth, "service %s is not deployed on a shared network", helper.Name)
		default:
			d.addProblem(info, api.SeverityWarning, catalog.RouteProxy,
				"service %s, which has its error pages, is not deployed on a shared network", helper.Name)
		}
	}
}

func (d *describer) checkTasks(info *api.RouteInfo, r routes.Route, ready []endpoints.Task) {
	needsTasks := !info.Asleep && r.Redirect.To == ""
	if len(ready) == 0 && needsTasks { // the service has a concern of its own, unless it is starting or was stopped
		d.addReason(info, "", reasonf(catalog.RouteNoTasks, "no task is ready").Advise("see `gitopsctl status %s`", r.Stack))
	}
	if slices.ContainsFunc(ready, func(t endpoints.Task) bool { return routes.HasRepeatedAddress(d.view, t) }) {
		d.addReason(info, api.SeverityError, reasonf(catalog.RouteConflict,
			"only the task's own node can reach it, because another node repeats the addresses of its network").
			Advise("give the network its own name and subnet, or publish a port instead"))
	}
	d.checkPorts(info, ready, func(t endpoints.Task) uint16 { return r.On(t).Port }, "the route's port")
}

// checkPorts reports the tasks that do not accept the route's connections. setting names the key of the port.
func (d *describer) checkPorts(
	info *api.RouteInfo, tasks []endpoints.Task, portOf func(endpoints.Task) uint16, setting string,
) {
	var lasting, pending []string
	for _, t := range tasks {
		fault, ok := d.faults[t.Node][portKey(t.ID, portOf(t))]
		if !ok {
			continue
		}
		text := fmt.Sprintf("port %d of %s %s", portOf(t), t.ID, clip.Bytes(fault.Cause, maxMessage))
		if fault.IsLasting {
			lasting = append(lasting, text)
		} else {
			pending = append(pending, text)
		}
	}
	severity := api.SeverityError
	if len(lasting)+len(pending) == len(tasks) {
		severity = api.SeverityCritical
	}
	if len(lasting) > 0 {
		d.addReason(info, severity, reasonf(catalog.RouteUnreachable, "%s", lasting[0]).
			Advise("correct %s, or make the program listen there", setting))
	} else if len(pending) > 0 {
		d.addProblem(info, api.SeverityInfo, api.ReasonRoutePending, "%s yet", pending[0])
	}
}

// lacksServingNode reports whether listed stacks hold the ports of the ingress on all nodes that could serve routes.
func lacksServingNode(v *state.View) bool {
	skipped := routes.SkippedNodes(v)
	for id, n := range v.Nodes.All() {
		if n.Value.Gone == nil && !n.Value.Restricted && !v.IsSecondary(id) && skipped[n.Value.Name] == "" {
			return false
		}
	}
	return len(skipped) > 0
}

func (d *describer) checkProxies(info *api.RouteInfo, r routes.Route) {
	if d.lacksNode && !r.Internal {
		d.addReason(info, api.SeverityCritical, reasonf(catalog.RoutePort, "listed stacks publish its ports on every live node").
			Advise("bring back a node without them, or move the ingress with `gitopsctl ingress set`"))
	}
	for _, node := range state.Keys(d.proxies) {
		status := d.proxies[node]
		if status.Error != "" {
			d.addProblem(info, api.SeverityError, catalog.RouteProxy, "the proxy on node %s failed: %s", node, clip.Bytes(status.Error, maxMessage))
		}
		for _, port := range d.settings.Ports(r.Route) {
			if cause := status.Unbound[publicAddr(port)]; cause != "" {
				why := reasonf(catalog.RoutePort, "node %s cannot open port %d (%s)", node, port, clip.Bytes(cause, maxMessage))
				d.addReason(info, api.SeverityError, why.Advise("stop the program that uses it"))
			}
		}
	}
}

// checkUntrustedProxies adds one warning for the proxies in front of the ingress that it does not trust.
func (d *describer) checkUntrustedProxies() {
	var found []string
	for _, status := range d.proxies {
		if addr, err := netip.ParseAddr(status.UntrustedProxy); err == nil {
			found = append(found, netip.PrefixFrom(addr, addr.BitLen()).String())
		}
	}
	if len(found) == 0 {
		return
	}
	slices.Sort(found)
	found = slices.Compact(found)
	why := reasonf(catalog.RouteUntrustedProxy, "%s forwards HTTPS requests to the ingress, but is no trusted proxy, "+
		"so its clients share one address, and routes with allowFrom or forwardAuth redirect them", state.ListSome(found))
	d.notices = append(d.notices, api.Notice{Reason: why.Advise("if it is yours, run `gitopsctl ingress set --trusted-proxies %s`",
		strings.Join(slices.Concat(d.settings.TrustedProxies, found), ","))})
}

func (d *describer) checkCertificate(info *api.RouteInfo) {
	if info.TLS == manifest.TLSOff {
		return
	}
	e, _ := certificates.Get(d.view, d.names[info.Host])
	if own, _ := certificates.Get(d.view, info.Host); e.Value.NotAfter.IsZero() && own.Value.NotAfter.After(d.now) {
		e = own // it serves until the wildcard exists
	}
	_, parent, _ := strings.Cut(info.Host, ".")
	wildcard, _ := certificates.Get(d.view, "*."+parent)
	c, severity := e.Value, api.SeverityWarning
	if !c.NotAfter.After(d.now) && (!c.NotAfter.IsZero() || !wildcard.Value.NotAfter.After(d.now)) {
		severity = api.SeverityCritical // every handshake fails
	}
	info.Expires = c.NotAfter
	if c.Error != "" {
		d.addProblem(info, severity, catalog.CertificateFailed, "failed to obtain the certificate: %s", c.Error)
	} else if c.NotAfter.IsZero() {
		d.addProblem(info, api.SeverityInfo, api.ReasonRoutePending, "the certificate is not issued yet")
	}
	if !c.NotAfter.IsZero() && state.IsCertificateExpiring(c.NotBefore, c.NotAfter, d.now) {
		d.addProblem(info, severity, catalog.CertificateExpiring, "the certificate is not valid after %s",
			c.NotAfter.UTC().Format(time.RFC3339))
	}
}

func (r *router) listRoutes(_ context.Context, reader api.Reader, q api.StackQuery) ([]api.RouteInfo, error) {
	stacks, err := reader.Stacks(q.Stack)
	if err != nil {
		return nil, err
	}
	isHidden := func(info api.RouteInfo) bool { return !slices.Contains(stacks, info.Stack) }
	all, _ := r.describeRoutes(r.View())
	return slices.DeleteFunc(all, isHidden), nil
}

func (r *router) notices(v *state.View) []api.Notice {
	_, all := r.describeRoutes(v)
	counts := map[[3]string]int{}
	return slices.DeleteFunc(all, func(n api.Notice) bool {
		key := [3]string{n.Stack, n.ID, string(n.Severity)}
		counts[key]++
		return counts[key] > maxNotices
	})
}

func (r *router) emitMetrics(emit api.Emit) {
	if !r.isUsed.Load() {
		return
	}
	v := r.View()
	for host := range requestsOf(v, routes.List(v, endpoints.Observer{}, new(routes.Index).Services(v))) {
		e, _ := certificates.Get(v, host)
		if emit(api.MetricCertificateFailures, float64(e.Value.Failures), host); !e.Value.NotAfter.IsZero() {
			emit(api.MetricCertificateExpiry, float64(e.Value.NotAfter.Unix()), host)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), gatherTimeout)
	defer cancel()
	stats, err := r.proxy.Stats(ctx)
	up := 0.0
	if err == nil && r.isHealthy.Load() {
		up = 1
	}
	emit(api.MetricIngressUp, up)
	for _, s := range stats.Routes {
		stack, service, _ := strings.Cut(s.Service, "/")
		for class, n := range s.Responses {
			emit(api.MetricIngressRequests, float64(n), stack, service, s.URL, strconv.Itoa(class+1)+"xx")
		}
		emit(api.MetricIngressSeconds, s.Seconds, stack, service, s.URL)
		emit(api.MetricIngressRetries, float64(s.Retries), stack, service, s.URL)
		emit(api.MetricIngressEjections, float64(s.Ejections), stack, service, s.URL)
	}
}
