package api

import (
	"cmp"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/cluster/internal/outbound"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Endpoints and actions of the ingress.
var (
	IngressRoutes = newEndpoint[StackQuery, []RouteInfo]("GET /v1/routes", RoleViewer, stackScope,
		"List routes and their certificates")
	IngressTraffic = newEndpoint[StackQuery, []ServiceTraffic]("GET /v1/traffic", RoleViewer, stackScope,
		"Compare the requests to canary and stable tasks, summed over nodes")
	IngressConfirm = newEndpoint[struct{}, RouteConfirmation]("GET /v1/routes/confirmation", RoleViewer, stackScope,
		"Wait up to 15 s until all nodes serve the current routes and have probed their ports")
	IngressShow = newEndpoint[struct{}, IngressInfo]("GET /v1/ingress", RoleViewer, clusterScope,
		"Show the ingress settings and the internal CA")
	IngressNode = newEndpoint[StackQuery, NodeTraffic]("GET /v1/node/traffic", roleNode, clusterScope,
		"Read the counters of one node's proxy")

	IngressSet   = newAction("ingress.set", RoleAdmin, clusterScope, validateIngress)
	IngressRenew = newAction[CertificateRenewal]("ingress.renew", RoleOperator, clusterScope, nil)
)

// Metrics of the ingress. Each node reports the requests that it received.
var (
	MetricIngressUp = newGauge("gitopsd_ingress_up",
		"1 if this node's proxy serves the current routes on all its ports. Absent without routes.")
	MetricIngressRequests = newCounter("gitopsd_ingress_requests_total",
		"Requests by route and status class.", "stack", "service", "route", "code")
	MetricIngressSeconds = newCounter("gitopsd_ingress_request_seconds_total",
		"Time spent on the requests of a route.", "stack", "service", "route")
	MetricIngressRetries = newCounter("gitopsd_ingress_retries_total",
		"Retries of requests.", "stack", "service", "route")
	MetricIngressEjections = newCounter("gitopsd_ingress_ejections_total",
		"Tasks ejected as outliers.", "stack", "service", "route")
	MetricCertificateExpiry = newGauge("gitopsd_certificate_expiry_timestamp_seconds",
		"Unix time at which the certificate of a host expires.", "host")
	MetricCertificateFailures = newGauge("gitopsd_certificate_failures",
		"Consecutive failures to obtain the certificate of a host.", "host")
)

// RouteInfo describes a route.
type RouteInfo struct {
	URL      string   `json:"url"`
	Stack    string   `json:"stack"`
	Service  string   `json:"service"`
	Host     string   `json:"host,omitempty"`
	Path     string   `json:"path,omitempty"`
	Headers  []string `json:"headers,omitempty"` // names of the headers that it matches
	Port     uint16   `json:"port,omitzero"`
	Internal bool     `json:"internal,omitzero"`
	Tasks    int      `json:"tasks"`           // that are ready
	Weight   int      `json:"weight,omitzero"` // percentage of requests that the canary receives
	TLS      string   `json:"tls"`             // acme, internal, custom or off
	// Expires is the end of the certificate's validity. It is zero until there is one.
	Expires  time.Time      `json:"expires,omitzero"`
	Problems []state.Reason `json:"problems,omitempty"`

	Exact     bool     `json:"exact,omitzero"`
	PathRegex string   `json:"pathRegex,omitempty"`
	Access    []string `json:"access,omitempty"` // names of its access rules
	Asleep    bool     `json:"asleep,omitzero"`  // the next request starts the service
	// SplitWeight is its weight among the routes that share its requests.
	SplitWeight int `json:"splitWeight,omitzero"`
}

// ServiceTraffic compares the versions of a service. The counts start at zero with each rollout step.
type ServiceTraffic struct {
	Stack       string         `json:"stack"`
	Service     string         `json:"service"`
	Weight      int            `json:"weight"` // percentage of requests that the canary receives
	Canary      VersionTraffic `json:"canary"` // zero outside a rollout
	Stable      VersionTraffic `json:"stable"`
	Unreachable int            `json:"unreachable,omitzero"` // nodes whose counts are missing
}

// VersionTraffic summarizes the requests to one version. Latencies are seconds until the response header.
type VersionTraffic struct {
	Requests uint64  `json:"requests"`
	Errors   uint64  `json:"errors"`
	Seconds  float64 `json:"seconds"` // sum of all latencies
	P50      float64 `json:"p50"`
	P95      float64 `json:"p95"`
	P99      float64 `json:"p99"`
}

// NodeTraffic is the state of one node's proxy.
type NodeTraffic struct {
	Index    uint64                   `json:"index"` // Raft index of its configuration
	Versions map[string]TrafficSample `json:"versions,omitempty"`
	// IdleSeconds is the time since the last request ended, for each service that can scale to zero.
	IdleSeconds map[string]float64 `json:"idleSeconds,omitempty"`
	// Probing reports that the node has not yet recorded whether its tasks accept the connections of their routes.
	Probing bool `json:"probing,omitzero"`
}

// RouteConfirmation is the response of [IngressConfirm].
type RouteConfirmation struct {
	HasRoutes   bool     `json:"hasRoutes"`             // false if the caller sees none, and nothing was awaited
	Unconfirmed []string `json:"unconfirmed,omitempty"` // names of the nodes that did not confirm in time
}

// TrafficSample holds the raw counters of one version on one node.
type TrafficSample struct {
	Requests uint64         `json:"requests"`
	Errors   uint64         `json:"errors"`
	Seconds  float64        `json:"seconds"`
	Latency  map[int]uint64 `json:"latency,omitempty"` // counts by histogram bucket
	// Unanswered is the number of requests that have been waiting for a response for a long time now.
	Unanswered uint64 `json:"unanswered,omitempty"`
}

// IngressInfo is the cluster-wide configuration of the ingress.
type IngressInfo struct {
	Settings routes.IngressSettings `json:"settings"`
	Version  uint64                 `json:"version"`
	CA       string                 `json:"ca,omitempty"` // PEM root of the internal CA, once it is used
}

// IngressUpdate replaces a version of the settings.
type IngressUpdate struct {
	Settings routes.IngressSettings `json:"settings"`
	Version  uint64                 `json:"version"`
	// DNSCredential is the API token or the base64 TSIG key. Empty keeps the stored one.
	DNSCredential string `json:"dnsCredential,omitempty"`
}

// CertificateRenewal requests a new certificate for a host.
type CertificateRenewal struct {
	Host string `json:"host"`
}

func validateIngress(_ Operation, update IngressUpdate) error {
	s := update.Settings
	for _, text := range s.TrustedProxies {
		if _, err := netip.ParsePrefix(text); err != nil {
			return Invalidf("trusted proxy %q is not a CIDR; use a value such as 192.0.2.7/32", clip.Marked(text, 100))
		}
	}
	directory, err := url.Parse(s.ACMEDirectory)
	isHTTPS := err == nil && directory.Scheme == "https" && directory.Host != ""
	switch {
	case len(manifest.Canonical(update)) > manifest.MaxSecret:
		return Invalidf("the ingress settings exceed %s; list fewer proxies or roots",
			manifest.Bytes(manifest.MaxSecret))
	case s.HTTPPort == 0 || s.HTTPSPort == 0 || s.HTTPPort == s.HTTPSPort:
		return Invalidf("the HTTP and HTTPS ports must be two different numbers from 1 to 65535")
	case s.ProxyProtocol && len(s.TrustedProxies) == 0:
		return Invalidf("the PROXY protocol is accepted only from trusted proxies; set --trusted-proxies")
	case s.ACMEDirectory != "" && (!isHTTPS || directory.User != nil):
		return Invalidf("the ACME directory must be an https:// URL without credentials")
	case strings.Contains(s.ACMERoots, "PRIVATE KEY"):
		return Invalidf("the ACME roots contain a private key; pass only certificates")
	case s.ACMERoots != "" && !outbound.HasCertificate(s.ACMERoots):
		return Invalidf("the ACME roots contain no PEM certificate")
	}
	return cmp.Or(validateDNSProvider(s), validateIngressHosts(s))
}

// maxWildcardDomains limits the certificates that the settings alone can cause.
const maxWildcardDomains = 50

func validateIngressHosts(s routes.IngressSettings) error {
	for _, name := range append([]string{cmp.Or(s.UIHost, "unset")}, s.WildcardDomains...) {
		if !manifest.IsRouteHost(name) || name[0] == '*' {
			return Invalidf("%q is not a lowercase DNS name; use one such as example.org, without *.", clip.Marked(name, 100))
		}
	}
	switch {
	case !slices.Contains([]string{"", "http-01", "tls-alpn-01", "dns-01"}, s.ACMEChallenge):
		return Invalidf("unknown challenge %q; use http-01, tls-alpn-01 or dns-01", clip.Marked(s.ACMEChallenge, 100))
	case len(s.WildcardDomains) > maxWildcardDomains:
		return Invalidf("more than %d wildcard domains; list fewer", maxWildcardDomains)
	case s.DNSProvider == "" && (s.ACMEChallenge == "dns-01" || len(s.WildcardDomains) > 0):
		return Invalidf("dns-01 and wildcard domains need a DNS provider; set --dns-provider")
	}
	return nil
}

func validateDNSProvider(s routes.IngressSettings) error {
	_, _, err := net.SplitHostPort(s.DNSServer)
	switch {
	case !slices.Contains([]string{"", routes.Cloudflare, routes.RFC2136}, s.DNSProvider):
		return Invalidf("unknown DNS provider %q; use cloudflare or rfc2136", clip.Marked(s.DNSProvider, 100))
	case s.DNSServer != "" && err != nil:
		return Invalidf("the DNS server must be HOST:PORT, such as 192.0.2.53:53")
	case s.DNSProvider == routes.RFC2136 && (s.DNSServer == "" || s.TSIGName == ""):
		return Invalidf("rfc2136 needs a server and a key; set --dns-server and --tsig-name")
	case !slices.Contains([]string{"", "hmac-sha256", "hmac-sha384", "hmac-sha512"}, s.TSIGAlgorithm):
		return Invalidf("unknown TSIG algorithm; use hmac-sha256, hmac-sha384 or hmac-sha512")
	}
	return nil
}
