package kubernetes

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file converts Istio's VirtualService to the routes of x-gitops.

// listener is an address at which a VirtualService applies: a public host, or a port of a Service.
type listener struct {
	keys      route
	exposures []exposure
	port      uint16 // of a Service
}

func (c *converter) readVirtualService(o *object) {
	spec := o.top().get("spec")
	checkExport(spec.get("exportTo"))
	c.checkTCPRules(spec)
	listeners := c.readListeners(spec)
	var earlier []istioMatch
	for _, rule := range spec.get("http").items() {
		matches := readIstioMatches(rule)
		if len(earlier)+len(matches) > maxIstioMatches {
			spec.get("http").whole().refuse("has more than %d matches; combine some with uri.regex", maxIstioMatches)
			return
		}
		checkOrder(earlier, matches)
		earlier = append(earlier, matches...)
		c.addIstioRule(rule, matches, listeners)
	}
	isInternal := slices.ContainsFunc(listeners, func(l listener) bool { return l.port != 0 })
	if isInternal && !slices.ContainsFunc(earlier, istioMatch.matchesAll) {
		spec.get("http").notice("has no rule without a match, so other requests go to all pods of the Service, and get no 404")
	}
}

func (c *converter) addIstioRule(rule node, matches []istioMatch, listeners []listener) {
	base := route{}
	setDuration(base, "timeout", rule.get("timeout"))
	if retries := rule.get("retries"); retries.exists() {
		base["retry"] = readRetries(retries)
	}
	declared := c.readDestinations(rule.get("route"))
	if !c.reserveRoutes(rule, len(listeners)*len(matches)*countWorkloads(declared)) {
		return
	}
	for _, l := range listeners {
		var destinations []destination
		for _, d := range declared {
			destinations = append(destinations, d.reachedFrom(l))
			if d.service.rule != nil {
				d.service.rule.isUsed = true
			}
		}
		for _, match := range matches {
			r := match.keys()
			maps.Copy(r, base)
			maps.Copy(r, l.keys)
			c.addSplit(r, l.exposures, rule, destinations)
		}
	}
}

// checkTCPRules accepts only those that send a Service's connections where they go anyway.
func (c *converter) checkTCPRules(spec node) {
	hosts := spec.get("hosts").strings()
	_, isMesh := c.readGateways(spec.get("gateways"))
	var own *service
	if len(hosts) == 1 && isMesh && len(spec.get("gateways").items()) <= 1 {
		own = c.findService(spec.obj.namespace, hosts[0])
	}
	leadsElsewhere := func(n node) bool {
		to := n.get("destination")
		mayChangePort := to.get("port").exists() && len(own.ports) > 1
		return c.findService(spec.obj.namespace, to.get("host").str()) != own || to.get("subset").exists() || mayChangePort
	}
	for _, rule := range spec.get("tcp").whole().items() {
		if own == nil || slices.ContainsFunc(rule.get("route").items(), leadsElsewhere) {
			rule.refuse("is not supported, because only HTTP is routed; select the pods with a Service instead")
		} else {
			rule.notice("has no effect; connections go to all ready pods of the Service")
		}
	}
}

// readGateways returns the exposures of a VirtualService, and whether it also applies to the requests of pods.
func (c *converter) readGateways(gateways node) (exposures []exposure, isMesh bool) {
	for _, n := range gateways.whole().items() {
		if n.str() == "mesh" {
			isMesh = true
			continue
		}
		name := path.Base(n.str()) // without its namespace
		exposures = append(exposures, exposure{name, n, isPublic(name)})
		for _, o := range c.objects {
			if o.isOneOf("networking.istio.io/Gateway") && o.name == name {
				refuseClientCertificates(o)
			}
		}
	}
	return exposures, isMesh || len(exposures) == 0
}

func refuseClientCertificates(gateway *object) {
	for _, server := range gateway.top().get("spec.servers").items() {
		if mode := server.get("tls.mode"); strings.Contains(mode.str(), "MUTUAL") {
			mode.refuse("is not supported, because routes check no client certificates; limit the clients with allowFrom " +
				"in gitops.yaml, and only then list the Gateway under skip:")
		}
	}
}

func (c *converter) readListeners(spec node) (all []listener) {
	if len(spec.get("http").items()) == 0 {
		return nil
	}
	exposures, isMesh := c.readGateways(spec.get("gateways"))
	hosts := spec.get("hosts")
	var public []string
	hasService := false
	for _, host := range hosts.items() {
		switch s := c.findService(spec.obj.namespace, host.str()); {
		case s != nil && isMesh:
			hasService = true
			all = append(all, serviceListeners(s, host)...)
		case len(exposures) == 0:
			host.notice("is no Service of this stack, and is not served without gateways")
		case host.str() == "*":
			public = append(public, c.entry.Host)
		case s == nil:
			public = append(public, host.str())
			if strings.HasPrefix(host.str(), "*.") {
				host.notice("is a wildcard, which matches only one label here; list deeper names too")
			}
		}
	}
	if isMesh && !hasService {
		hosts.refuse("has no Service of this stack; name the one that pods call, or serve the hosts only through gateways")
	}
	if len(exposures) > 0 && len(public) == 0 {
		public = []string{c.entry.Host}
	}
	for _, host := range public {
		all = append(all, listener{keys: route{"host": host}, exposures: exposures})
	}
	return all
}

// serviceListeners returns the HTTP ports of a Service. Istio detects an undeclared protocol in each connection. Here,
// the HTTP rules declare it for a Service's only port.
func serviceListeners(s *service, host node) (all []listener) {
	if !s.canBeRouted {
		host.refuse("is a Service without pods or a cluster IP, so its requests cannot be routed; give it both")
		return nil
	}
	for _, p := range s.ports {
		protocol := s.istioProtocol(p)
		if protocol == "" && len(s.ports) == 1 {
			protocol = "http"
			host.notice("declares no protocol for port %d, so its pods get HTTP/1.1; set appProtocol in the Service", p.Port)
		}
		if protocol != "http" && protocol != "h2c" {
			host.notice("is not routed on port %d; if that is plain HTTP, set appProtocol: http in the Service", p.Port)
			continue
		}
		keys := route{"internal": true, "service": fmt.Sprintf("%s:%d", s.name, p.Port)}
		all = append(all, listener{keys: keys, exposures: []exposure{{isPublic: true}}, port: p.Port})
	}
	return all
}

var (
	httpName   = regexp.MustCompile(`^(http|kubernetes\.io/ws)(-|$)`)
	h2cName    = regexp.MustCompile(`^(http2|grpc|kubernetes\.io/h2c)(-|$)`)
	opaqueName = regexp.MustCompile(`^(tcp|tls|https|mongo|mysql|mariadb|postgres|redis|amqp|mqtt|kafka)`)
	// opaquePorts are those of TLS, mail, databases and queues.
	opaquePorts = []uint16{22, 25, 443, 587, 1433, 1521, 1883, 3306, 4222, 5432, 5672, 6379, 8443, 9042, 9092, 11211, 27017}
)

// istioProtocol returns http, h2c or tcp for a port of the Service, or "" if it is unknown.
func (s *service) istioProtocol(p manifest.FrontendPort) string {
	switch name := strings.ToLower(cmp.Or(s.protocols[p.Port], p.Name)); {
	case httpName.MatchString(name):
		return "http"
	case h2cName.MatchString(name):
		return "h2c"
	case s.protocols[p.Port] != "", opaqueName.MatchString(name), slices.Contains(opaquePorts, p.Port):
		return "tcp"
	}
	return ""
}

// readDestinations returns those that get requests. One without pods is an error, because the others would get its share.
func (c *converter) readDestinations(list node) (all []destination) {
	items := list.items()
	hasWeight := false
	for _, n := range items {
		at := n.get("destination")
		host := at.get("host")
		name := at.get("subset")
		d := destination{at: at, port: at.get("port.number").str(), weight: n.get("weight").number(0, maxWeight)}
		if len(items) == 1 { // it gets all requests, whatever its weight
			d.weight = 1
		}
		if d.weight == 0 {
			continue
		}
		hasWeight = true
		d.service = c.findService(n.obj.namespace, host.str())
		if d.service == nil || len(d.service.backends) == 0 {
			host.refuse("is %.80q, which is no Service with pods in this stack; correct it, or remove the destination; "+
				"this object is in the namespace %s, which metadata.namespace sets", host.str(), n.obj.namespace)
			continue
		}
		d.selectSubset(name)
		all = append(all, d)
	}
	if !hasWeight {
		list.refuse("has no destination with a weight above 0; add one, or remove the rule")
	}
	return all
}

// selectSubset sets the workloads and their settings from the Service's DestinationRule.
func (d *destination) selectSubset(name node) {
	subset, isDefined := cmp.Or(d.service.rule, &destinationRule{}).subsets[name.str()]
	d.settings = subset.settings
	for _, w := range d.service.backends {
		if subset.pods.matches(w.labels) {
			d.workloads = append(d.workloads, w)
		}
	}
	if !isDefined && name.str() != "" {
		name.refuse("is %.80q, which no DestinationRule of this stack defines for the host; add it there", name.str())
	} else if len(d.workloads) == 0 {
		name.refuse("is %.80q, whose labels match no pod of the Service; correct them, or remove the destination", name.str())
	}
}

// reachedFrom returns the destination with the port and protocol that the requests of a listener get.
func (d destination) reachedFrom(l listener) destination {
	switch {
	case d.port != "":
	case len(d.service.ports) == 1:
		d.port = strconv.Itoa(int(d.service.ports[0].Port))
	case l.port != 0:
		d.port = strconv.Itoa(int(l.port))
	default:
		d.at.refuse("needs port.number, unless its Service has exactly one port")
	}
	isH2C := slices.ContainsFunc(d.service.ports, func(p manifest.FrontendPort) bool {
		return strconv.Itoa(int(p.Port)) == d.port && d.service.istioProtocol(p) == "h2c"
	})
	if !isH2C {
		return d
	}
	settings := route{"protocol": "h2c"}
	maps.Copy(settings, d.settings)
	if settings["limits"] != nil { // they would count each stream as a connection
		delete(settings, "limits")
		d.at.notice("uses HTTP/2, so the connectionPool of its DestinationRule has no effect")
	}
	d.settings = settings
	return d
}

func readRetries(n node) map[string]any {
	const maxAttempts = 10
	out := map[string]any{"attempts": int(n.get("attempts").number(0, maxAttempts))}
	out["budget"] = 100 // Istio limits only concurrent retries
	setDuration(out, "perTryTimeout", n.get("perTryTimeout"))
	on := n.get("retryOn")
	conditions := strings.Fields(strings.ReplaceAll(on.str(), ",", " "))
	isOther := func(condition string) bool {
		return !slices.Contains([]string{"5xx", "gateway-error", "connect-failure", "refused-stream", "reset"}, condition)
	}
	status := "502-504"
	if slices.Contains(conditions, "5xx") {
		status = "5xx"
	}
	out["status"] = status
	asksForLess := len(conditions) > 0 && status != "5xx" && !slices.Contains(conditions, "gateway-error")
	if asksForLess || slices.ContainsFunc(conditions, isOther) {
		on.notice("is not followed exactly; the route retries after connection errors and status %s", status)
	}
	return out
}
