package kubernetes

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// readHTTPRoute converts an HTTPRoute or a GRPCRoute to the routes of x-gitops.
func (c *converter) readHTTPRoute(o *object) {
	spec := o.top().get("spec")
	listeners := c.readParents(spec)
	earlier := matchOrder{}
	for _, rule := range spec.get("rules").items() {
		base, backends := readFilters(rule), rule.get("backendRefs").items()
		if len(backends) > 0 {
			backends = slices.DeleteFunc(backends, func(n node) bool { return n.get("weight").number(1, maxWeight) == 0 })
			if rule.get("backendRefs").whole(); len(backends) == 0 {
				rule.get("backendRefs").notice("has only weights of 0, so there is no route")
				rule.get("matches").whole()
				continue
			}
		}
		redirect, isRedirect := base["redirect"].(map[string]any)
		if isRedirect && redirect["to"] == "" && redirect["keepPath"] == nil { // only to HTTPS, as every route does
			rule.get("matches").whole()
			continue
		}
		if o.kind == "GRPCRoute" {
			base["protocol"] = "grpc"
		}
		if len(backends) == 0 && isRedirect { // it is served in the name of any backend
			backends = c.anyBackend(o)
		}
		if len(backends) == 0 {
			rule.get("backendRefs").whole().refuse("must name a Service")
			continue
		}
		for _, backend := range backends {
			backend.get("kind").oneOf("Service")
			backend.get("group").oneOf("")
			backend.get("namespace").oneOf(o.namespace)
		}
		matches := rule.get("matches").items()
		if len(matches) == 0 {
			matches = []node{{obj: o}}
		}
		if !c.reserveRoutes(rule, len(listeners)*len(matches)*c.countBackends(backends)) {
			continue
		}
		conditions := earlier.readMatches(rule, matches)
		for _, l := range listeners {
			for _, condition := range conditions {
				r := maps.Clone(l.keys)
				maps.Copy(r, base)
				maps.Copy(r, condition)
				if isRedirect {
					r["redirect"] = completeRedirect(redirect, r)
				}
				if len(backends) == 1 && l.port == 0 && !c.hasSeveralWorkloads(backends[0]) {
					c.addRoute(r, l.exposures, rule, backends[0].get("name"), backends[0].get("port").str())
				} else {
					c.addSplit(r, l.exposures, rule, c.readBackends(backends))
				}
			}
		}
	}
}

func (c *converter) hasSeveralWorkloads(backend node) bool {
	s := c.services[backend.obj.ref("", backend.get("name").str())]
	return s != nil && len(s.backends) > 1
}

// readParents returns where a route applies: at its hosts for each Gateway, and at the ports of each Service.
func (c *converter) readParents(spec node) (all []listener) {
	var gateways []node
	parents := spec.get("parentRefs").whole().items()
	for _, parent := range parents {
		if parent.get("kind").str() == "Service" {
			all = append(all, c.readParentService(parent)...)
		} else {
			gateways = append(gateways, parent)
		}
	}
	if len(gateways) == 0 && len(parents) > 0 {
		spec.get("hostnames").whole() // Gateway API ignores them at a Service
		return all
	}
	hosts := spec.get("hostnames").strings()
	if len(hosts) == 0 {
		hosts = []string{c.entry.Host}
	}
	if slices.ContainsFunc(hosts, func(host string) bool { return strings.HasPrefix(host, "*.") }) {
		spec.get("hostnames").notice("has a wildcard, which matches only one label here; list deeper names too")
	}
	for _, host := range hosts {
		all = append(all, listener{keys: route{"host": host}, exposures: gatewayExposures(gateways)})
	}
	return all
}

func (c *converter) readParentService(parent node) []listener {
	name := parent.get("name")
	s := c.services[parent.obj.ref("", name.str())]
	if s == nil || cmp.Or(parent.get("namespace").str(), parent.obj.namespace) != parent.obj.namespace {
		name.refuse("is %.80q, which is no Service of this stack and namespace; keep the route beside its Service", name.str())
		return nil
	}
	number, section := parent.get("port").str(), parent.get("sectionName").str()
	selected := *s
	selected.ports = slices.DeleteFunc(slices.Clone(s.ports), func(p manifest.FrontendPort) bool {
		return number != "" && number != strconv.Itoa(int(p.Port)) || section != "" && section != p.Name
	})
	if len(selected.ports) == 0 {
		parent.refuse("names no TCP port of the Service; correct its port or sectionName")
		return nil
	}
	return serviceListeners(&selected, name)
}

// readBackends converts the backendRefs of a split, or of a rule at a Service. A missing one is an error, because the others would
// get its share.
func (c *converter) readBackends(backends []node) (all []destination) {
	for _, n := range backends {
		if filters := n.get("filters"); len(filters.items()) > 0 {
			filters.refuse("is not supported; move the filters to the rule")
		}
		name := n.get("name")
		s := c.services[n.obj.ref("", name.str())]
		if s == nil || len(s.backends) == 0 {
			name.refuse("is %.80q, which is no Service with pods in this stack; correct it, or set its weight to 0", name.str())
			continue
		}
		weight := n.get("weight").number(1, maxWeight)
		all = append(all, destination{at: n, service: s, workloads: s.backends, port: n.get("port").str(), weight: weight})
	}
	return all
}

// anyBackend returns a backend of a route, or else one of another route in its namespace.
func (c *converter) anyBackend(own *object) []node {
	for _, o := range slices.Concat([]*object{own}, c.objects) {
		for i := 0; o.kind == own.kind && o.namespace == own.namespace && i < len(o.top().get("spec.rules").items()); i++ {
			if backends := o.top().get("spec.rules").items()[i].get("backendRefs").items(); len(backends) > 0 {
				return backends[:1]
			}
		}
	}
	return nil
}

// readRedirect converts a filter. The result has keepPath only if the filter changes the path.
func readRedirect(n node) map[string]any {
	out := map[string]any{"to": "", "status": n.get("statusCode").count(302)}
	if scheme, host := n.get("scheme").oneOf("https", "http"), n.get("hostname").str(); host != "" {
		out["to"] = scheme + "://" + host
	} else if scheme == "http" && !n.get("path").exists() {
		n.get("scheme").refuse("cannot lead from HTTPS to HTTP on one host; remove the rule")
	}
	if path := n.get("path"); path.exists() {
		out["keepPath"] = path.get("type").oneOf("ReplacePrefixMatch", "ReplaceFullPath") == "ReplacePrefixMatch"
		out["to"] = fmt.Sprint(out["to"], cmp.Or(path.get("replacePrefixMatch").str()+path.get("replaceFullPath").str(), "/"))
	}
	return out
}

// completeRedirect adapts a redirect to a route, which appends only what follows its own path.
func completeRedirect(redirect map[string]any, r route) map[string]any {
	out := maps.Clone(redirect)
	if path, _ := r["path"].(string); out["keepPath"] == nil && path != "/" {
		out["to"] = fmt.Sprint(out["to"], path)
	}
	if r["exact"] == true { // nothing follows it
		delete(out, "keepPath")
	}
	return out
}

func readMatch(r route, match node) {
	path := match.get("path.value").str()
	switch match.get("path.type").oneOf("PathPrefix", "Exact", "RegularExpression") {
	case "RegularExpression":
		r["pathRegex"] = "^(?:" + path + ")$"
	case "Exact":
		r["path"], r["exact"] = path, true
	default:
		r["path"] = path
	}
	headers := map[string]any{}
	for _, header := range match.get("headers").items() {
		header.get("type").oneOf("Exact")
		headers[header.get("name").str()], r["headers"] = header.get("value").str(), headers
	}
}

func readFilters(rule node) route {
	r := route{}
	if timeout := rule.get("timeouts.request").str(); strings.ContainsAny(timeout, "123456789") {
		r["timeout"] = timeout
	}
	if rule.get("sessionPersistence").whole().exists() {
		r["sticky"] = true
	}
	for _, filter := range rule.get("filters").items() {
		switch filter.get("type").oneOf("RequestHeaderModifier", "ResponseHeaderModifier", "URLRewrite", "RequestRedirect") {
		case "RequestHeaderModifier":
			readHeaderChanges(r, filter.get("requestHeaderModifier"), "requestHeaders", "addRequestHeaders")
		case "ResponseHeaderModifier":
			readHeaderChanges(r, filter.get("responseHeaderModifier"), "responseHeaders", "addResponseHeaders")
		case "URLRewrite":
			filter.get("urlRewrite.path.type").oneOf("ReplacePrefixMatch")
			r["stripPrefix"] = filter.get("urlRewrite.path.replacePrefixMatch").oneOf("/") == "/"
		case "RequestRedirect":
			r["redirect"] = readRedirect(filter.get("requestRedirect"))
		}
	}
	return r
}

func readHeaderChanges(r route, modifier node, setKey, addKey string) {
	set := readHeaderValues(modifier.get("set"))
	for _, name := range modifier.get("remove").strings() {
		set[name] = ""
	}
	r[setKey] = set
	r[addKey] = readHeaderValues(modifier.get("add"))
}

func readHeaderValues(list node) map[string]any {
	out := map[string]any{}
	for _, header := range list.items() {
		out[header.get("name").str()] = header.get("value").str()
	}
	return out
}
