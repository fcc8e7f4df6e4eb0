package routing

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Reasons of a route's problems, in addition to those of package routes.
const (
	ReasonProxy       = "route.proxy"
	ReasonAuth        = "route.auth"
	ReasonCertificate = "certificate.failed"
	ReasonExpiring    = "certificate.expiring"
)

const (
	expiryWarning = 14 * 24 * time.Hour
	maxNotices    = 3 // per stack and reason
)

// describer builds the status of routes from one view.
type describer struct {
	view     *state.View
	now      time.Time
	settings routes.IngressSettings
	proxies  map[string]proxyStatus             // by node name
	origins  map[string]map[string]manifest.Pos // by stack, loaded on first use
}

func (r *router) describeRoutes(v *state.View) []api.RouteInfo {
	out := []api.RouteInfo{}
	if !r.isUsed.Load() {
		return out
	}
	d := describer{view: v, now: r.Now().Wall, settings: routes.SettingsOf(v).Value}
	d.proxies, d.origins = map[string]proxyStatus{}, map[string]map[string]manifest.Pos{}
	for id, node := range v.Nodes.All() {
		if e, ok := proxies.OnNode(id).Get(v, singleton); ok && node.Value.Gone == nil {
			d.proxies[node.Value.Name] = e.Value
		}
	}
	for _, route := range routes.List(v, endpoints.Observer{}, new(routes.Index).Services(v)) {
		stable, canary, weight := splitVersions(route.Service)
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
		d.checkRoute(&info, route)
		d.checkProxies(&info, route)
		d.checkCertificate(&info)
		out = append(out, info)
	}
	return out
}

func (d *describer) addProblem(info *api.RouteInfo, id, format string, args ...any) {
	if d.origins[info.Stack] == nil {
		e, _ := routes.Origins.Get(d.view, info.Stack)
		d.origins[info.Stack] = e.Value
	}
	message := routes.Locate(d.origins[info.Stack][info.URL], "route "+info.URL+": "+fmt.Sprintf(format, args...))
	info.Problems = append(info.Problems, state.Reason{ID: id, Message: message})
}

func (d *describer) checkRoute(info *api.RouteInfo, r routes.Route) {
	if r.ShadowedBy != "" {
		d.addProblem(info, routes.ReasonConflict, "%s has the same route and receives its requests", r.ShadowedBy)
	}
	if r.Internal && len(r.Service.VIPs) == 0 {
		d.addProblem(info, ReasonProxy, "the service has no virtual IP; run `gitopsctl network enable %s`", r.Stack)
	}
	if users, _ := userLists.Get(d.view, r.BasicAuth); users.Value.Error != "" {
		d.addProblem(info, ReasonAuth, "%s", users.Value.Error)
	}
	if _, ok := r.AuthService(d.view, endpoints.Observer{}); r.ForwardAuth != nil && !ok {
		d.addProblem(info, ReasonAuth, "service %s is not deployed on a shared network", r.ForwardAuth.Service)
	}
}

func (d *describer) checkProxies(info *api.RouteInfo, r routes.Route) {
	for _, node := range state.Keys(d.proxies) {
		status := d.proxies[node]
		if status.Error != "" {
			d.addProblem(info, ReasonProxy, "the proxy on node %s failed: %s", node, clip(status.Error))
		}
		for _, port := range d.settings.Ports(r.Route) {
			if cause := status.Unbound[publicAddr(port)]; cause != "" {
				d.addProblem(info, routes.ReasonPort, "node %s cannot open port %d (%s); stop the program that uses it",
					node, port, clip(cause))
			}
		}
	}
}

func (d *describer) checkCertificate(info *api.RouteInfo) {
	if info.TLS == manifest.TLSOff {
		return
	}
	e, _ := certificates.Get(d.view, info.Host)
	c := e.Value
	if info.Expires = c.NotAfter; c.Error != "" {
		d.addProblem(info, ReasonCertificate, "failed to obtain the certificate: %s", c.Error)
	}
	if !c.NotAfter.IsZero() && c.NotAfter.Sub(d.now) < min(expiryWarning, c.NotAfter.Sub(c.NotBefore)/6) {
		d.addProblem(info, ReasonExpiring, "the certificate is not valid after %s",
			c.NotAfter.UTC().Format(time.RFC3339))
	}
}

func (r *router) listRoutes(_ context.Context, reader api.Reader, q api.StackQuery) ([]api.RouteInfo, error) {
	stacks, err := reader.Stacks(q.Stack)
	if err != nil {
		return nil, err
	}
	isHidden := func(info api.RouteInfo) bool { return !slices.Contains(stacks, info.Stack) }
	return slices.DeleteFunc(r.describeRoutes(r.View()), isHidden), nil
}

func (r *router) notices(v *state.View) (notices []api.Notice) {
	counts := map[[2]string]int{}
	for _, info := range r.describeRoutes(v) {
		for _, problem := range info.Problems {
			key := [2]string{info.Stack, problem.ID}
			if counts[key]++; counts[key] <= maxNotices {
				notices = append(notices, api.Notice{Stack: info.Stack, Reason: problem})
			}
		}
	}
	return notices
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
