package kubernetes

import (
	"maps"
	"slices"
	"strings"
)

// maxLimit is the most that a route's limits allow.
const maxLimit = 1000000

// destinationRule is Istio's DestinationRule for a Service.
type destinationRule struct {
	obj     *object
	subsets map[string]subset // the whole Service has the empty name
	isUsed  bool
}

// subset is some pods of a Service, with the keys of their routes.
type subset struct {
	pods     selector
	settings route
}

func (c *converter) readDestinationRule(o *object) {
	spec := o.top().get("spec")
	checkExport(spec.get("exportTo"))
	common := readTrafficPolicy(spec.get("trafficPolicy"), route{})
	rule := &destinationRule{obj: o, subsets: map[string]subset{"": {settings: common}}}
	for _, n := range spec.get("subsets").items() {
		name := n.get("name")
		if _, isTaken := rule.subsets[name.str()]; isTaken {
			name.refuse("is missing or repeated; give each subset its own name")
		}
		pods := equalLabels(n.get("labels").stringMap())
		rule.subsets[name.str()] = subset{pods, readTrafficPolicy(n.get("trafficPolicy"), common)}
	}
	host := spec.get("host")
	switch s := c.findService(o.namespace, host.str()); {
	case s == nil: // see noteUnusedRule
	case s.rule != nil:
		host.refuse("is also the host of %s; merge the two", s.rule.obj)
	default:
		s.rule = rule
	}
}

// noteUnusedRule reports a DestinationRule that no route was made from.
func (c *converter) noteUnusedRule(o *object) {
	if s := c.findService(o.namespace, o.top().get("spec.host").str()); s == nil || !s.rule.isUsed {
		o.top().notice("has no effect, because no VirtualService of this stack sends HTTP requests to its host")
	}
}

func checkExport(n node) {
	if namespaces := n.strings(); len(namespaces) > 0 && !slices.Contains(namespaces, "*") {
		n.refuse("is not supported, because a route applies to the clients of all namespaces; remove it")
	}
}

// readTrafficPolicy returns the keys of a route. Each section of the policy replaces the inherited one as a whole.
func readTrafficPolicy(policy node, inherited route) route {
	policy.as("TrafficPolicy")
	if tls := policy.get("tls").whole(); !slices.Contains([]string{"", "DISABLE"}, tls.get("mode").str()) {
		tls.refuse("needs Istio, because pods get no certificates; remove it if the encrypted overlay between nodes suffices")
	}
	balancer := policy.get("loadBalancer.simple")
	switch balancer.oneOf("LEAST_REQUEST", "LEAST_CONN", "ROUND_ROBIN", "RANDOM", "UNSPECIFIED") {
	case "ROUND_ROBIN", "RANDOM":
		balancer.notice("has no effect; a request goes to the pod with the fewest active requests")
	}
	r := maps.Clone(inherited)
	if pool := policy.get("connectionPool").as("ConnectionPool"); pool.exists() {
		readConnectionPool(r, pool)
	}
	if detection := policy.get("outlierDetection").as("OutlierDetection"); detection.exists() {
		r["outlier"] = readOutlierDetection(detection)
	}
	return r
}

func readConnectionPool(r route, pool node) {
	delete(r, "limits")
	connections := min(pool.get("tcp.maxConnections").number(0, maxID), maxLimit)
	queue := pool.get("http.http1MaxPendingRequests")
	pending := min(queue.number(0, maxID), maxLimit)
	switch {
	case connections > 0 && pending > 0:
		r["limits"] = map[string]any{"connections": int(connections), "pending": int(pending)}
	case connections > 0: // Istio's queue has no limit by default, and a route has no queue
		r["limits"] = map[string]any{"connections": int(connections), "pending": maxLimit}
	case pending > 0:
		queue.notice("has no effect without tcp.maxConnections")
	}
}

func readOutlierDetection(n node) map[string]any {
	out := map[string]any{}
	for _, field := range []string{"consecutiveErrors", "consecutive5xxErrors"} { // the newer one wins
		if count := n.get(field); count.exists() {
			out["errors"] = count.count(0)
		}
	}
	setDuration(out, "duration", n.get("baseEjectionTime"))
	if percent := n.get("maxEjectionPercent").number(0, 100); percent > 0 {
		out["maxPercent"] = int(percent)
	}
	return out
}

// setDuration copies a duration, unless it is absent or zero. The route's reader validates it.
func setDuration(keys map[string]any, key string, n node) {
	if strings.Trim(n.str(), "0.hms") != "" {
		keys[key] = n.str()
	}
}
