package kubernetes

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file converts Ingresses and HTTPRoutes to the routes of x-gitops.

type route = map[string]any

// addRoute gives a route to the workload behind a port of a Service. port is a number or a name.
func (c *converter) addRoute(r route, at, name node, port string) {
	s := c.services[at.obj.ref("", name.str())]
	switch {
	case s == nil || len(s.backends) == 0:
		name.add(manifest.Warn, RuleMissing, "is %q, which is no Service with pods in this stack, so there is no route",
			name.str())
		return
	case len(s.backends) > 1:
		name.refuse("is a Service of several workloads, but a route leads to one; narrow its selector")
		return
	case r["host"] == "":
		at.add(manifest.Warn, RuleMissing, "has no host, so there is no route; set host: for the stack in gitops.yaml")
		return
	}
	w := s.backends[0]
	front := w.Frontends[slices.IndexFunc(w.Frontends, func(f manifest.Frontend) bool { return f.Name == s.name })]
	i := slices.IndexFunc(front.Ports, func(p manifest.FrontendPort) bool {
		return p.Protocol == "tcp" && (p.Name == port || strconv.Itoa(int(p.Port)) == port || port == "")
	})
	if i < 0 {
		name.add(manifest.Warn, RuleMissing, "is a Service without the TCP port %s, so there is no route", port)
		return
	}
	r["port"] = int(front.Ports[i].Target)
	protocols := map[string]string{"kubernetes.io/h2c": "h2c", "grpc": "grpc", "https": "https"}
	if protocol := protocols[s.protocols[front.Ports[i].Port]]; protocol != "" && r["protocol"] == nil {
		r["protocol"] = protocol
	}
	routes, _ := w.keys["routes"].([]any)
	if !slices.ContainsFunc(routes, func(o any) bool { return manifest.Hash(o) == manifest.Hash(r) }) {
		w.keys["routes"], w.sources["routes."+strconv.Itoa(len(routes))] = append(routes, r), at
	}
}

func (c *converter) readIngress(o *object) {
	spec := o.top().get("spec")
	base, rewrite := readAnnotations(o)
	add := func(host string, path, backend node) {
		r := maps.Clone(base)
		r["host"] = cmp.Or(host, c.entry.Host)
		c.readTLS(r, o.namespace, host)
		readIngressPath(r, path, rewrite)
		port := backend.get("service.port")
		c.addRoute(r, backend, backend.get("service.name"), cmp.Or(port.get("number").str(), port.get("name").str()))
	}
	for _, tls := range spec.get("tls").items() {
		tls.get("hosts").strings()
		tls.get("secretName").str()
	}
	rules := spec.get("rules").items()
	for _, rule := range rules {
		for _, path := range rule.get("http.paths").items() {
			add(rule.get("host").str(), path, path.get("backend"))
		}
	}
	if backend := spec.get("defaultBackend"); backend.exists() && len(rules) == 0 {
		add("", node{obj: o}, backend)
	} else if backend.exists() {
		backend.whole().notice("has no effect beside rules; add a rule with the path /")
	}
}

// readTLS sets the certificate of a host. It has plain HTTP only if no Ingress lists it under tls. A Secret that the
// stack lacks is what cert-manager would create, so the route gets its own certificate.
func (c *converter) readTLS(r route, namespace, host string) {
	if host == "" {
		return
	}
	_, parent, _ := strings.Cut(host, ".")
	for _, o := range c.objects {
		if o.kind == "HTTPRoute" && slices.Contains(o.top().get("spec.hostnames").strings(), host) {
			return
		}
		for i := 0; o.kind == "Ingress" && i < len(o.top().get("spec.tls").items()); i++ {
			tls := o.top().get("spec.tls").items()[i]
			hosts, name := tls.get("hosts").strings(), tls.get("secretName").str()
			if len(hosts) > 0 && !slices.Contains(hosts, host) && !slices.Contains(hosts, "*."+parent) {
				continue
			}
			if d := c.data[reference{"Secret", namespace, name}]; d != nil && d.values["tls.crt"] != "" {
				r["certificate"], r["key"] = name+".tls.crt", name+".tls.key"
			}
			return
		}
	}
	r["tls"] = "off"
}

// strippedPrefix matches the usual way to remove a prefix with ingress-nginx, such as /api(/|$)(.*).
var strippedPrefix = regexp.MustCompile(`^(/[\w./-]*?)(?:\(/\|\$\)|/\??)?\(\.[*+]\)$`)

func readIngressPath(r route, n, rewrite node) {
	path, kind := cmp.Or(n.get("path").str(), "/"), n.get("pathType").oneOf("Prefix", "Exact", "ImplementationSpecific")
	prefix := strippedPrefix.FindStringSubmatch(path)
	switch to := rewrite.str(); {
	case to == "" || to == "/" && path == "/":
	case prefix != nil && to == "/$"+strconv.Itoa(strings.Count(path, "(")):
		path, r["stripPrefix"] = prefix[1], prefix[1] != "/"
	default:
		rewrite.refuse("can only remove a prefix, as with the path /api(/|$)(.*) and the target /$2; set the routes " +
			"under services: in gitops.yaml, and list the Ingress under skip:")
	}
	switch {
	case kind == "Exact":
		r["path"], r["exact"] = path, true
	case kind == "ImplementationSpecific" && strings.ContainsAny(strings.TrimSuffix(path, "/*"), `()[]*+?|$`):
		r["pathRegex"] = "^" + path
	default:
		r["path"] = strings.TrimSuffix(path, "/*")
	}
}

// guardAnnotation matches the annotations that may restrict access, which must not be dropped.
var guardAnnotation = regexp.MustCompile(`auth|middlewares|snippet|source-range|allowlist|whitelist|denylist|inbound-cidrs`)

// readAnnotations converts the annotations of ingress controllers that have a counterpart.
func readAnnotations(o *object) (r route, rewrite node) {
	const nginx = "nginx.ingress.kubernetes.io/"
	r, rewrite = route{}, o.annotation(nginx+"rewrite-target")
	for _, name := range o.top().get("metadata.annotations").keys() {
		switch n := o.annotation(name); {
		case name == nginx+"backend-protocol":
			r["protocol"] = strings.ToLower(n.str())
		case name == nginx+"whitelist-source-range", name == nginx+"allowlist-source-range":
			r["allowFrom"] = strings.Fields(strings.ReplaceAll(n.str(), ",", " "))
		case name == nginx+"affinity":
			r["sticky"] = true
		case !strings.Contains(name, "ingress.") && !strings.Contains(name, "nginx.org") && !strings.Contains(name, "haproxy"):
		case guardAnnotation.MatchString(name):
			n.refuse("may restrict access, and is not supported; set the routes under services: in gitops.yaml, and " +
				"list the Ingress under skip:")
		case name != nginx+"rewrite-target" && name != "kubernetes.io/ingress.class":
			n.notice("has no effect")
		}
	}
	return r, rewrite
}

func (c *converter) readHTTPRoute(o *object) {
	spec := o.top().get("spec")
	if parents := spec.get("parentRefs").whole(); parents.exists() {
		parents.notice("has no effect: every node serves the route to all clients that reach it")
	}
	hosts := spec.get("hostnames").strings()
	if len(hosts) == 0 {
		hosts = []string{c.entry.Host}
	}
	for _, rule := range spec.get("rules").items() {
		base, backends := readFilters(rule), rule.get("backendRefs").items()
		if o.kind == "GRPCRoute" {
			base["protocol"] = "grpc"
		}
		if len(backends) == 0 && base["redirect"] != nil { // a redirect is served in the name of any of the backends
			for _, other := range spec.get("rules").items() {
				backends = append(backends, other.get("backendRefs").items()...)
			}
			backends = backends[:min(1, len(backends))]
		}
		if len(backends) != 1 {
			rule.get("backendRefs").whole().refuse("must name one Service; to split traffic, set a canary in gitops.yaml")
			continue
		}
		backend := backends[0]
		backend.get("kind").oneOf("Service")
		backend.get("group").oneOf("")
		backend.get("namespace").oneOf(o.namespace)
		backend.get("weight").str()
		matches := rule.get("matches").items()
		if len(matches) == 0 {
			matches = []node{{obj: o}}
		}
		for _, host := range hosts {
			for _, match := range matches {
				r := maps.Clone(base)
				r["host"] = host
				readMatch(r, match)
				c.addRoute(r, rule, backend.get("name"), backend.get("port").str())
			}
		}
	}
}

func readMatch(r route, match node) {
	switch path := match.get("path.value").str(); match.get("path.type").oneOf("PathPrefix", "Exact", "RegularExpression") {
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
			r["requestHeaders"] = readHeaderChanges(filter.get("requestHeaderModifier"))
		case "ResponseHeaderModifier":
			r["responseHeaders"] = readHeaderChanges(filter.get("responseHeaderModifier"))
		case "URLRewrite":
			filter.get("urlRewrite.path.type").oneOf("ReplacePrefixMatch")
			r["stripPrefix"] = filter.get("urlRewrite.path.replacePrefixMatch").oneOf("/") == "/"
		case "RequestRedirect":
			to := filter.get("requestRedirect")
			to.get("path.type").oneOf("ReplacePrefixMatch", "ReplaceFullPath")
			target := to.get("path.replacePrefixMatch").str() + to.get("path.replaceFullPath").str()
			if scheme, host := to.get("scheme").oneOf("https", "http"), to.get("hostname").str(); host != "" {
				target = scheme + "://" + host + target
			}
			r["redirect"] = map[string]any{"to": target, "status": to.get("statusCode").count(302)}
		}
	}
	return r
}

func readHeaderChanges(n node) map[string]any {
	out := map[string]any{}
	for _, header := range slices.Concat(n.get("set").items(), n.get("add").items()) {
		out[header.get("name").str()] = header.get("value").str()
	}
	for _, name := range n.get("remove").strings() {
		out[name] = ""
	}
	return out
}
