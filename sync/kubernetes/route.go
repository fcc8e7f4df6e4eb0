package kubernetes

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file converts Ingresses to the routes of x-gitops.

type route = map[string]any

// addRoute gives a route to the workload behind a port of a Service, for the clients of its exposures. port is a number
// or a name.
func (c *converter) addRoute(r route, exposures []exposure, at, name node, port string) {
	s := c.services[at.obj.ref("", name.str())]
	switch {
	case s == nil || len(s.backends) == 0:
		warnOfNoBackend(r, name, "is %q, which is no Service with pods in this stack", name.str())
		return
	case len(s.backends) > 1:
		name.refuse("is a Service of several workloads, but a route leads to one; narrow its selector")
		return
	case r["host"] == "":
		warnOfNoHost(at)
		return
	}
	w := s.backends[0]
	p, hasPort := s.findPort(w, port)
	if !hasPort {
		warnOfNoBackend(r, name, "is a Service without the TCP port %s", port)
		return
	}
	s.setPort(r, p)
	c.giveRoute(w, r, exposures, at)
}

func warnOfNoHost(at node) {
	at.add(manifest.Warn, RuleMissing, "has no host, so there is no route; set host: for the stack in gitops.yaml")
}

// findPort returns a TCP port of the Service that leads to a workload. port is a number, a name, or empty for the first.
func (s *service) findPort(w *workload, port string) (manifest.FrontendPort, bool) {
	for _, p := range cmp.Or(w.Frontend(s.name), &manifest.Frontend{}).Ports {
		if p.Protocol == "tcp" && (p.Name == port || strconv.Itoa(int(p.Port)) == port || port == "") {
			return p, true
		}
	}
	return manifest.FrontendPort{}, false
}

// setPort points a route at the target of one of the Service's ports.
func (s *service) setPort(r route, p manifest.FrontendPort) {
	r["port"] = int(p.Target)
	protocols := map[string]string{"kubernetes.io/h2c": "h2c", "grpc": "grpc", "https": "https"}
	if protocol := protocols[s.protocols[p.Port]]; protocol != "" && r["protocol"] == nil {
		r["protocol"] = protocol
	}
}

// hasOwnRoutes reports whether gitops.yaml replaces the routes of a workload.
func (c *converter) hasOwnRoutes(w *workload) bool {
	own := c.entry.Services[w.Name]
	return own["route"] != nil || own["routes"] != nil
}

// giveRoute adds a complete route to a workload, for the clients of its exposures.
func (c *converter) giveRoute(w *workload, r route, exposures []exposure, at node) {
	if c.hasOwnRoutes(w) || c.routeCount.isRefused {
		return
	}
	host, _ := r["host"].(string)
	allowed := c.admit(exposures, strings.ToLower(host))
	if listed, ok := r["allowFrom"].([]string); ok {
		own, invalid := parseClients(listed)
		allowed = allowed.intersect(own)
		if invalid != "" || len(listed) == 0 {
			at.obj.top().refuse("has the source range %.80q; use an address or a network such as 10.0.0.0/8", invalid)
		}
	}
	delete(r, "allowFrom")
	routes, _ := w.keys["routes"].([]any)
	unordered := maps.Clone(r)
	delete(unordered, "order")
	id := manifest.Hash(unordered) // objects of several exposures can have the same route
	switch earlier, isKnown := w.routes[id]; {
	case isKnown:
		r, allowed = earlier.route, earlier.union(allowed)
	case allowed.isNobody():
		return
	case len(routes) == extension.MaxServiceRoutes:
		c.refuseRoutes(at, w.obj.String(), extension.TooManyServiceRoutes)
		return
	default:
		w.keys["routes"], w.sources["routes."+strconv.Itoa(len(routes))] = append(routes, r), at
	}
	w.routes[id], r["allowFrom"] = servedRoute{r, allowed}, allowed.texts()
	if allowed.isAll {
		delete(r, "allowFrom")
	}
}

// warnOfNoBackend reports a route without a backend. Its subject lets admission refuse to close a route that serves.
func warnOfNoBackend(r route, at node, format string, args ...any) {
	report := at.obj.report
	count := len(report.Problems)
	at.add(manifest.Warn, RuleMissing, format+", so there is no route", args...)
	if len(report.Problems) > count {
		host, _ := r["host"].(string)
		path, _ := r["path"].(string)
		report.Problems[count].Subject = manifest.RouteSubject(host, path)
	}
}

// servedRoute is a route with its clients.
type servedRoute struct {
	route route
	clients
}

func (c *converter) readIngress(o *object) {
	spec := o.top().get("spec")
	base, rewrite := readAnnotations(o)
	exposures := c.ingressExposures(o)
	add := func(host string, path, backend node) {
		if !c.reserveRoutes(backend, 1) {
			return
		}
		r := maps.Clone(base)
		r["host"] = cmp.Or(host, c.entry.Host)
		c.readTLS(r, host)
		readIngressPath(r, path, rewrite)
		port := backend.get("service.port")
		c.addRoute(r, exposures, backend, backend.get("service.name"), cmp.Or(port.get("number").str(), port.get("name").str()))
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
func (c *converter) readTLS(r route, host string) {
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
			c.useCertificate(r, reference{"Secret", o.namespace, name}, tls.get("secretName"))
			return
		}
	}
	r["tls"] = "off"
}

// useCertificate gives a route the certificate of a Secret that the stack defines or stores, if it is one for the host.
func (c *converter) useCertificate(r route, secret reference, at node) {
	if stored := c.in.StoredEnvFile(secret.name); c.data[secret] == nil && stored["tls.crt"] != "" {
		c.data[secret] = &dataObject{secret, stored, at.pos()}
	}
	if c.data[secret] == nil || c.data[secret].values["tls.crt"] == "" {
		return
	}
	host, _ := r["host"].(string)
	if block, _ := pem.Decode([]byte(c.data[secret].values["tls.crt"])); block != nil {
		if leaf, err := x509.ParseCertificate(block.Bytes); err == nil && leaf.VerifyHostname(host) != nil {
			at.notice("has no certificate for %s, so the route gets its own", host)
			return
		}
	}
	name := secret.namespace + "/" + secret.name
	r["certificate"], r["key"] = name+".tls.crt", name+".tls.key"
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
var guardAnnotation = regexp.MustCompile(`auth|middlewares|snippet|source-range|(allow|white|deny|black)-?list|inbound-cidrs|plugins|waf|modsecurity`)

var controllerAnnotation = regexp.MustCompile(`ingress\.|nginx\.org|haproxy|konghq\.com`)

// annotationAdvice names the counterparts of common annotations.
var annotationAdvice = map[string]string{
	"limit-rps":          "; set the route with rateLimit under services: in gitops.yaml",
	"limit-rpm":          "; set the route with rateLimit under services: in gitops.yaml",
	"limit-connections":  "; set the route with limits under services: in gitops.yaml",
	"proxy-read-timeout": "; a route waits without a limit, unless it has timeout under services: in gitops.yaml",
	"proxy-body-size":    "; routes do not limit the size of a request",
	"ssl-redirect":       "; a host under tls always redirects to HTTPS",
	"force-ssl-redirect": "; list the host under tls, which redirects it to HTTPS",
}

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
		case name == traefikEntryPoints, name == "alb.ingress.kubernetes.io/scheme", !controllerAnnotation.MatchString(name),
			isPrivateSwitch(name, n.str()): // see ingressExposures
		case guardAnnotation.MatchString(name):
			n.refuse("may restrict access, and is not supported; set the routes under services: in gitops.yaml, and " +
				"list the Ingress under skip:")
		case name != nginx+"rewrite-target" && name != "kubernetes.io/ingress.class":
			n.notice("has no effect%s", annotationAdvice[name[strings.LastIndexByte(name, '/')+1:]])
		}
	}
	return r, rewrite
}
