package manifest

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Route sends HTTP requests to a service through the ingress proxy (x-gitops: route).
type Route struct {
	// Host is a lowercase name. A leading "*." matches one label. It is empty for an internal route.
	Host string `json:"host,omitempty"`
	// Internal routes handle the requests that other tasks send to Port of the service's virtual IP.
	Internal bool              `json:"internal,omitzero"`
	Path     string            `json:"path,omitempty"`    // prefix of whole segments, without a final slash
	Headers  map[string]string `json:"headers,omitempty"` // required values by canonical name
	Port     uint16            `json:"port,omitzero"`
	H2C      bool              `json:"h2c,omitzero"` // the tasks speak HTTP/2 without TLS
	TLS      RouteTLS          `json:"tls,omitzero"`

	Redirect    Redirect     `json:"redirect,omitzero"`
	StripPrefix bool         `json:"stripPrefix,omitzero"`
	BasicAuth   string       `json:"basicAuth,omitempty"` // Secret.Name of an htpasswd file
	ForwardAuth *ForwardAuth `json:"forwardAuth,omitempty"`
	AllowFrom   []string     `json:"allowFrom,omitempty"` // CIDRs
	RateLimit   RateLimit    `json:"rateLimit,omitzero"`
	AccessLog   bool         `json:"accessLog,omitzero"`

	Timeout Duration    `json:"timeout,omitzero"` // until the response header, over all attempts
	Retry   *Retry      `json:"retry,omitempty"`  // nil means DefaultRetry
	Limits  RouteLimits `json:"limits,omitzero"`
	Outlier *Outlier    `json:"outlier,omitempty"` // nil means DefaultOutlier
	// CanaryHeader and CanaryCookie select the canary with the value always, or stable with never.
	CanaryHeader string `json:"canaryHeader,omitempty"`
	CanaryCookie string `json:"canaryCookie,omitempty"`
	Sticky       bool   `json:"sticky,omitzero"`

	// The following fields need log format 6.

	Exact     bool   `json:"exact,omitzero"`      // Path is the whole path, and may end with a slash
	PathRegex string `json:"pathRegex,omitempty"` // matched instead of Path
	HTTPS     bool   `json:"https,omitzero"`      // the tasks speak TLS
	// ImagePort prefers the only TCP port that a task's image exposes to Port.
	ImagePort bool     `json:"imagePort,omitzero"`
	Access    []string `json:"access,omitempty"` // names in Stack.AccessRules of the source's stacks
	Filters   *Filters `json:"filters,omitempty"`

	// Weight is the route's part of a split: the weighted routes of one stack with the same Match share its requests.
	Weight int `json:"weight,omitzero" since:"13"`
	// Frontend and FrontendPort are the Kubernetes Service whose requests an internal route handles, instead of those
	// to the virtual IP. Frontend is a name in [Stack.ClusterIPs].
	Frontend     string `json:"frontend,omitempty" since:"13"`
	FrontendPort uint16 `json:"frontendPort,omitzero" since:"13"`

	// Order decides among equally specific routes that match a request. The lowest wins.
	Order int `json:"order,omitzero" since:"14"`
}

// MatchesAll reports whether the route has no condition on the path or the headers.
func (r *Route) MatchesAll() bool { return r.Path == "" && r.PathRegex == "" && len(r.Headers) == 0 }

// IsExtended reports whether the route has a setting that a proxy from before log format 6 would ignore.
func (r *Route) IsExtended() bool {
	return r.Exact || r.PathRegex != "" || r.HTTPS || len(r.Access) > 0 || r.Filters != nil
}

// Filters change the requests and responses of a route.
type Filters struct {
	// RequestHeaders and ResponseHeaders are set by canonical name. An empty value removes the header.
	RequestHeaders  map[string]string `json:"requestHeaders,omitempty"`
	ResponseHeaders map[string]string `json:"responseHeaders,omitempty"`
	Compress        bool              `json:"compress,omitzero"`
	ErrorPages      *ErrorPages       `json:"errorPages,omitempty"`

	// AddRequestHeaders and AddResponseHeaders are appended afterward, and keep the existing values.
	AddRequestHeaders  map[string]string `json:"addRequestHeaders,omitempty" since:"14"`
	AddResponseHeaders map[string]string `json:"addResponseHeaders,omitempty" since:"14"`
}

// ErrorPages has another service supply the body of error responses.
type ErrorPages struct {
	Status  []StatusRange `json:"status"`
	Service string        `json:"service"` // as in ForwardAuth
	Port    uint16        `json:"port"`
	Path    string        `json:"path"` // {status} stands for the status code
}

// StatusRange is an inclusive range of HTTP status codes.
type StatusRange struct {
	First int `json:"first"`
	Last  int `json:"last"`
}

// AccessRule is a named set of route settings that the stacks of one source share (x-gitops: accessRules). Its secret
// and services are those of the stack that defines it.
type AccessRule struct {
	BasicAuth   string       `json:"basicAuth,omitempty"`
	ForwardAuth *ForwardAuth `json:"forwardAuth,omitempty"`
	AllowFrom   []string     `json:"allowFrom,omitempty"`
	RateLimit   RateLimit    `json:"rateLimit,omitzero"`
	Filters     *Filters     `json:"filters,omitempty"`
}

// OwnRule returns the route's own settings of the kind that a rule can have.
func (r *Route) OwnRule() AccessRule {
	return AccessRule{r.BasicAuth, r.ForwardAuth, r.AllowFrom, r.RateLimit, r.Filters}
}

// AccessHash identifies the settings that decide which requests a route admits.
func (r *Route) AccessHash() string {
	rule := r.OwnRule()
	rule.Filters = nil
	rule.AllowFrom = slices.Sorted(slices.Values(rule.AllowFrom))
	return Hash([]any{rule, r.Access})
}

// Sleep removes the tasks of a routed service while it gets no requests (x-gitops: scaleToZero).
type Sleep struct {
	Idle        Duration `json:"idle"`
	WakeTimeout Duration `json:"wakeTimeout"` // how long a request waits for a task
	Queue       int      `json:"queue"`       // requests that may wait on each node
}

var routeHost = regexp.MustCompile(`^(\*\.)?([a-z0-9]([a-z0-9-]*[a-z0-9])?\.)*[a-z]([a-z0-9-]*[a-z0-9])?$`)

// IsRouteHost reports whether name is a lowercase DNS name, which may begin with "*.".
func IsRouteHost(name string) bool {
	const maxLength = 253
	return len(name) <= maxLength && routeHost.MatchString(name)
}

// Values of RouteTLS.Mode.
const (
	TLSAuto     = "" // ACME, or the internal CA for a name that no public CA accepts
	TLSInternal = "internal"
	TLSCustom   = "custom"
	TLSOff      = "off"
)

// RouteTLS says where the certificate of a host comes from.
type RouteTLS struct {
	Mode        string `json:"mode,omitempty"`
	Challenge   string `json:"challenge,omitempty"`   // ACME challenge type; empty selects one
	Certificate string `json:"certificate,omitempty"` // Secret.Name, with TLSCustom
	Key         string `json:"key,omitempty"`         // Secret.Name, with TLSCustom
}

// Redirect answers requests without contacting the service.
type Redirect struct {
	To     string `json:"to"`
	Status int    `json:"status"`
	// DropsPath leaves out the rest of the request's path, which is otherwise appended.
	DropsPath bool `json:"dropsPath,omitzero" since:"7"`
}

// ForwardAuth has another service approve each request.
type ForwardAuth struct {
	Service     string   `json:"service"` // NAME in the same stack, or STACK/NAME
	Port        uint16   `json:"port"`
	Path        string   `json:"path"`
	CopyHeaders []string `json:"copyHeaders,omitempty"`
}

// RateLimit is a token bucket for each client address on each node.
type RateLimit struct {
	Requests int      `json:"requests"`
	Per      Duration `json:"per"`
	Burst    int      `json:"burst"`
}

// Retry says when a failed request is sent again.
type Retry struct {
	Attempts      int      `json:"attempts"` // retries after the first try
	PerTryTimeout Duration `json:"perTryTimeout,omitzero"`
	Budget        int      `json:"budget"` // retries as a percentage of requests
	AllMethods    bool     `json:"allMethods,omitzero"`
	All5xx        bool     `json:"all5xx,omitzero" since:"13"` // not only after 502, 503 and 504
}

// DefaultRetry returns the policy of a route that sets none.
func DefaultRetry() Retry { return Retry{Attempts: 2, Budget: 20} }

// RouteLimits bound the load that one node puts on a route's tasks.
type RouteLimits struct {
	Connections int `json:"connections"`
	Pending     int `json:"pending"`
}

// Outlier takes a failing task out of rotation for a while.
type Outlier struct {
	Errors     int      `json:"errors"` // consecutive; 0 disables ejection
	Duration   Duration `json:"duration"`
	MaxPercent int      `json:"maxPercent"`
}

// DefaultOutlier returns the policy of a route that sets none.
func DefaultOutlier() Outlier { return Outlier{Errors: 5, Duration: 30e9, MaxPercent: 50} }

// TrafficSuccessRate is the Metric.Traffic for the share of requests without a server error.
// The other values are latency percentiles such as p99.
const TrafficSuccessRate = "successRate"

// URL returns the address of a route of the named service.
func (r *Route) URL(service string) string {
	switch {
	case r.Frontend != "":
		return "http://" + r.Frontend + ":" + strconv.Itoa(int(r.FrontendPort)) + r.Path
	case r.Internal:
		return "http://" + service + ":" + strconv.Itoa(int(r.Port)) + r.Path
	case r.TLS.Mode == TLSOff:
		return "http://" + r.Host + r.Path
	}
	return "https://" + r.Host + r.Path
}

// Match identifies the requests that a route of the named service matches.
func (r *Route) Match(service string) string {
	key := r.Host + r.Path
	if r.Internal {
		key = r.URL(service)
	}
	if r.Exact {
		key += " exact"
	} else if r.PathRegex != "" {
		key += " ~" + r.PathRegex
	}
	if len(r.Headers) > 0 {
		key += " " + Hash(r.Headers)[:12]
	}
	return key
}

// RouteField returns the field path of a route for [Stack.Origin].
func RouteField(service string, index int) string {
	return service + ".routes[" + strconv.Itoa(index) + "]"
}

// URLs returns the sorted addresses of the stack's public routes.
func (s *Stack) URLs() []string {
	urls := map[string]bool{}
	for i := range s.Services {
		for _, r := range s.Services[i].Routes {
			if !r.Internal {
				urls[r.URL("")] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(urls))
}

// MoveRoutes gives the public routes of a preview stack host names below domain, or removes them
// if domain is empty. It copies the services first.
func (s *Stack) MoveRoutes(domain string) {
	labels := s.previewLabels()
	s.Services = slices.Clone(s.Services)
	for i := range s.Services {
		var moved []Route
		for _, r := range s.Services[i].Routes {
			if r.TLS.Mode == TLSCustom { // the certificate is for the original host
				r.TLS = RouteTLS{}
			}
			if !r.Internal {
				r.Host = labels[r.Host] + "." + strings.ToLower(domain)
			}
			if r.Internal || domain != "" {
				moved = append(moved, r)
			}
		}
		s.Services[i].Routes = moved
	}
}

// previewLabels maps each host of the stack to a distinct DNS label.
func (s *Stack) previewLabels() map[string]string {
	const maxLabel, hashLength = 63, 8
	labels, taken := map[string]string{}, map[string]bool{}
	for i := range s.Services {
		for _, r := range s.Services[i].Routes {
			labels[r.Host] = ""
		}
	}
	delete(labels, "")
	for _, host := range slices.Sorted(maps.Keys(labels)) {
		label := strings.ReplaceAll(s.Name, "_", "-")
		if len(labels) > 1 {
			first, _, _ := strings.Cut(host, ".")
			label = cmp.Or(strings.Trim(first, "*"), "any") + "-" + label
		}
		if len(label) > maxLabel || taken[label] {
			label = label[:min(len(label), maxLabel-hashLength-1)] + "-" + Hash(host + " " + s.Name)[:hashLength]
		}
		labels[host], taken[label] = label, true
	}
	return labels
}
