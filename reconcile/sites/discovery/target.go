// Package discovery finds the web sites of a source, each with the request that checks it.
//
// It reads routes, published ports, declared checks, and the labels and files of proxies. Every request goes to a task of
// the site's own source. A host name that was misread does no harm: it never works, and so never counts.
package discovery

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The limits of what is requested.
const (
	MaxPerService = 32
	maxPerSource  = 1000
)

// Kind says how a site was found, and so who answers its request.
type Kind string

// The kinds of sites. They are part of stored IDs.
const (
	KindEntrance Kind = "entrance" // a route or a published port, whose socket package answers checks
	KindProxied  Kind = "proxied"  // a host of the user's own proxy
	KindBehind   Kind = "behind"   // the same host at the task, because a login in front may hide its errors
	KindDeclared Kind = "declared"
	KindClients  Kind = "clients" // the errors that the ingress has counted; nothing is requested
)

// Target is one site.
type Target struct {
	Request
	Kind         Kind
	URL          string
	link         string // see [state.Site.Link]
	isSecret     bool   // the URL has the value of a secret variable
	Service      string // the key of the site's service
	Proxy        string // the key of the service that gets the request, if that is another one
	Status       int    // as declared
	IsDisabled   bool   // its labels tell the proxy not to serve it, which may be intended
	IsRestricted bool   // the proxy serves it only to some addresses
	IsOfProxy    bool   // it is a port of a proxy whose hosts are known, and these tell more
	// ExposedScheme is set if Traefik chooses the port, which only a running task shows.
	ExposedScheme string
	IsGuessed     bool // only the number of a less usual port suggests that it speaks HTTP
	IsCutOff      bool // the proxy is not on the network over which it calls the task
	IsHidden      bool // the open deployment lists the proxy and the service for different nodes
	Unknown       Upstream
	UpstreamOf    string // the proxy whose file names it; its failure counts in a trial, or if the proxy's answer may be a login
	Route         *manifest.Route
	Fault         state.Entry[state.RouteFault]
}

// ShownURL returns the URL without its query or a secret value.
func (t *Target) ShownURL() string {
	if t.isSecret {
		return "a site of " + t.Service
	}
	url, _, _ := strings.Cut(t.URL, "?")
	return url
}

// SetPort sets the port for TLS or for plain HTTP.
func (t *Target) SetPort(port uint16, isTLS bool) {
	if isTLS {
		t.TLSPort = port
	} else {
		t.Port = port
	}
}

// IsChecked reports whether a service can have sites.
func IsChecked(spec *manifest.Service) bool {
	return len(spec.Containers) > 0 && !spec.IgnoresAnswers && !spec.Job() && spec.NetworkMode != "none"
}

// OwnTargets lists the requests that a task of a spec must answer itself.
func OwnTargets(key string, spec *manifest.Service) []Target {
	if !IsChecked(spec) {
		return nil
	}
	var all []Target
	for _, t := range declaredTargets(spec) {
		if isOwnHost(t.Host, spec) {
			t.URL = fmt.Sprintf("%s:%d%s", key, max(t.Port, t.TLSPort), t.Path)
			all = append(all, t)
		}
	}
	all = append(all, routeTargets(spec)...)
	for _, t := range slices.Concat(targetsBehindLabels(spec), portTargets(key, spec)) {
		hasSamePort := func(o Target) bool { return o.Kind != KindDeclared && o.Port == t.Port && o.TLSPort == t.TLSPort }
		if !slices.ContainsFunc(all, hasSamePort) {
			all = append(all, t)
		}
	}
	all = slices.DeleteFunc(all, func(t Target) bool { return t.Kind != KindDeclared && slices.Contains(spec.IgnoredHosts, t.Host) })
	for i := range all {
		all[i].Service = key
	}
	return all[:min(len(all), MaxPerService)]
}

func isOwnHost(host string, spec *manifest.Service) bool {
	return host == "localhost" || host == "127.0.0.1" || spec.Container(host) != nil
}

// routeTargets requests the task as the ingress would, so that no check counts as traffic or waits for a certificate.
func routeTargets(spec *manifest.Service) (all []Target) {
	for i := range spec.Routes {
		r := &spec.Routes[i]
		if r.Internal || r.Redirect.To != "" || r.PathRegex != "" || len(r.Headers) > 0 {
			continue
		}
		t := Target{Kind: KindEntrance, URL: r.Host + r.Path, Route: r}
		t.Request = Request{Host: strings.Replace(r.Host, "*", "www", 1), Path: cmp.Or(r.Path, "/"), H2C: r.H2C}
		t.link = r.URL(spec.Name)
		t.Scheme, _, _ = strings.Cut(t.link, ":")
		if r.StripPrefix {
			t.Path = "/"
			t.StopsAtRedirect = true
		}
		t.SetPort(r.Port, r.HTTPS)
		all = append(all, t)
	}
	return all
}

// webPorts are the container ports that usually speak HTTP. 9000 is missing because of PHP-FPM.
var webPorts = map[uint16]string{
	80: "http", 443: "https", 3000: "http", 5000: "http", 8000: "http", 8080: "http", 8443: "https",
}

// applicationPorts are those of popular applications.
var applicationPorts = map[uint16]string{
	81:    "http",  // Nginx Proxy Manager
	1880:  "http",  // Node-RED
	2283:  "http",  // Immich
	2368:  "http",  // Ghost
	3001:  "http",  // Uptime Kuma
	4533:  "http",  // Navidrome
	5055:  "http",  // Overseerr
	5678:  "http",  // n8n
	6767:  "http",  // Bazarr
	7575:  "http",  // Homarr
	7878:  "http",  // Radarr
	8065:  "http",  // Mattermost
	8083:  "http",  // Calibre-Web
	8086:  "http",  // InfluxDB
	8090:  "http",  // Beszel
	8096:  "http",  // Jellyfin
	8112:  "http",  // Deluge
	8123:  "http",  // Home Assistant
	8181:  "http",  // Tautulli
	8384:  "http",  // Syncthing
	8686:  "http",  // Lidarr
	8787:  "http",  // Readarr
	8989:  "http",  // Sonarr
	9090:  "http",  // Prometheus
	9091:  "http",  // Transmission, Authelia
	9117:  "http",  // Jackett
	9443:  "https", // Portainer
	9696:  "http",  // Prowlarr
	11434: "http",  // Ollama
	19999: "http",  // Netdata
	25600: "http",  // Komga
	32400: "http",  // Plex
}

func portTargets(key string, spec *manifest.Service) (all []Target) {
	for _, p := range spec.Ports {
		scheme := schemeOf(spec, p)
		if p.Proto() != "tcp" || scheme != "http" && scheme != "https" {
			continue
		}
		t := Target{Kind: KindEntrance, URL: fmt.Sprint("port ", p.Published), Request: Request{Path: "/"}}
		if isOnAllAddresses := p.HostIP == "" && p.Mode == ""; p.Published == 0 || !isOnAllAddresses {
			t.URL = fmt.Sprintf("%s:%d", key, p.Target)
		}
		if p.Published != 0 {
			t.link = formatLink(scheme, hostOfPort(p), p.Published, "")
		}
		t.SetPort(p.Target, scheme == "https")
		t.IsGuessed = applicationPorts[p.Target] != "" && spec.AppProtocols[strconv.Itoa(int(p.Target))] == ""
		all = append(all, t)
	}
	return all
}

var localURL = regexp.MustCompile(`\b(https?)://(?:localhost|127\.0\.0\.1|0\.0\.0\.0):(\d+)`)

// schemeOf returns the protocol of a published port, or "" if it is not known.
func schemeOf(spec *manifest.Service, p manifest.Port) string {
	if declared := spec.AppProtocols[strconv.Itoa(int(p.Target))]; declared != "" {
		return declared
	}
	for i := range spec.Containers {
		c := &spec.Containers[i]
		for _, probe := range []*manifest.Probe{c.Probe, c.Readiness} {
			if probe != nil && probe.HTTP != "" && probe.Port == p.Target {
				return map[bool]string{false: "http", true: "https"}[probe.HTTPS]
			}
		}
		if c.Health == nil {
			continue
		}
		if m := localURL.FindStringSubmatch(strings.Join(c.Health.Test, " ")); len(m) > 2 && parsePort(m[2]) == p.Target {
			return m[1]
		}
	}
	if p.Published == 80 || p.Published == 443 {
		return cmp.Or(usualScheme(p.Target), usualScheme(p.Published))
	}
	return usualScheme(p.Target)
}

func usualScheme(port uint16) string { return cmp.Or(webPorts[port], applicationPorts[port]) }

func declaredTargets(spec *manifest.Service) (all []Target) {
	for i, check := range spec.Checks {
		a, isValid := parseAddress(check.URL)
		if !isValid {
			continue
		}
		t := Target{Kind: KindDeclared, Status: check.Status}
		_, t.URL, _ = strings.Cut(check.URL, "://")
		if strings.Contains(a.host, ".") && !isOwnHost(a.host, spec) {
			t.link, _, _ = strings.Cut(check.URL, "?")
		}
		t.isSecret = slices.Contains(spec.Sensitive, fmt.Sprintf("checks[%d].http", i))
		t.Request = Request{Host: a.host, Path: cmp.Or(a.path, "/"), Text: check.Text, StopsAtRedirect: check.Status/100 == 3}
		t.SetPort(a.portOrDefault(), a.scheme == "https")
		all = append(all, t)
	}
	return all
}

// address is a URL in which only the host is required.
type address struct {
	scheme, host, path string
	port               uint16
}

var addressPattern = regexp.MustCompile(`^(?:(https?)://)?([A-Za-z0-9~][\w.~-]{0,252})(?::(\d+))?([/?]\S*)?$`)

func parseAddress(text string) (a address, isValid bool) {
	m := addressPattern.FindStringSubmatch(text)
	if m == nil {
		return a, false
	}
	return address{scheme: m[1], host: strings.ToLower(m[2]), port: parsePort(m[3]), path: m[4]}, true
}

func (a address) portOrDefault() uint16 {
	if a.scheme == "https" {
		return cmp.Or(a.port, 443)
	}
	return cmp.Or(a.port, 80)
}

// parsePort returns 0 for anything but a port.
func parsePort(text string) uint16 {
	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return 0
	}
	return uint16(port)
}
