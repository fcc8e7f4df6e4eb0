package discovery

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/manifest/proxyrule"
)

// This file reads the hosts of Traefik and Caddy from labels. It does not validate them: the
// proxy itself shows whether it serves a host.

// The proxies that read labels, by the names of their images or programs.
const (
	traefik = "traefik"
	caddy   = "caddy"
)

// host is a site in the settings of a proxy.
type host struct {
	address                // its scheme and port are those of the proxy, and may be unknown
	program       string   // that reads the label
	entryPoints   []string // of Traefik
	network       string   // that a label tells Traefik to use
	lacksEnable   bool     // its container has no label traefik.enable
	usesImagePort bool     // no label names a port, so Traefik takes an exposed one
	upstream      address  // a label has only its scheme and port; a file has a port only for HTTP
	isSecret      bool
	isRestricted  bool // its rule admits only some client addresses
}

func (h *host) target(of Kind) Target {
	return Target{
		Kind: of, URL: h.name() + strings.TrimSuffix(h.path, "/"), isSecret: h.isSecret,
		Request: Request{Host: h.name(), Path: cmp.Or(h.path, "/")},
	}
}

// name returns the host name, with each secret variable as {$NAME}.
func (h *host) name() string {
	return secretMarker.ReplaceAllStringFunc(h.host, func(marker string) string {
		return "{$" + strings.ToUpper(strings.Trim(marker, "~")) + "}"
	})
}

// clientScheme returns the scheme that the proxy reports to the task.
func (h *host) clientScheme() string {
	isPlain := func(name string) bool { return name == "web" || name == "http" }
	hasOnlyPlain := len(h.entryPoints) > 0 && len(slices.DeleteFunc(slices.Clone(h.entryPoints), isPlain)) == 0
	if h.scheme == "http" || h.port == 80 || hasOnlyPlain {
		return "http"
	}
	return "https"
}

// behind returns the request that the proxy would pass on.
func (h *host) behind() Target {
	t := h.target(KindBehind)
	if h.usesImagePort {
		t.ExposedScheme = cmp.Or(h.upstream.scheme, "http")
	}
	t.SetPort(h.upstream.port, h.upstream.scheme == "https")
	t.Scheme = h.clientScheme()
	t.H2C = h.upstream.scheme == "h2c"
	t.StopsAtRedirect = t.Path != "/"
	return t
}

func targetsBehindLabels(spec *manifest.Service) (all []Target) {
	for _, h := range labeledHosts(spec) {
		if h.upstream.port != 0 || h.usesImagePort {
			all = append(all, h.behind())
		}
	}
	return all
}

// labeledHosts lists the hosts in the labels of a service and its containers.
func labeledHosts(spec *manifest.Service) []host {
	all := hostsInLabels(spec.Labels, spec.Sensitive)
	for i := range spec.Containers {
		all = append(all, hostsInLabels(spec.Containers[i].Labels, spec.Sensitive)...)
	}
	return all[:min(len(all), MaxPerService)]
}

func hostsInLabels(written settings, sensitive []string) (all []host) {
	labels := settings{}
	for _, key := range state.Keys(written) {
		labels[strings.ToLower(key)] = written[key]
	}
	add := func(key string, common host, found []host) {
		isOfLabel := func(path string) bool { return strings.HasSuffix(strings.ToLower(path), "labels."+key) }
		common.isSecret = slices.ContainsFunc(sensitive, isOfLabel)
		for _, h := range found {
			common.address = h.address
			common.isRestricted = h.isRestricted
			all = append(all, common)
		}
	}
	routers := labeledRouters(labels)
	for _, key := range state.Keys(labels) { // the first host of a port names its site, so this order must stay
		name := strings.TrimSuffix(strings.TrimPrefix(key, routerLabels+"."), ".rule")
		switch {
		case routers[name] != nil && key == ruleLabel(name):
			add(key, hostOfRouter(labels, routers[name]), hostsInRule(labels[key]))
		case proxyrule.IsCaddyBlock(key):
			add(key, hostOfCaddyLabel(labels[key+".reverse_proxy"]), caddyHosts(labels[key]))
		}
	}
	return slices.DeleteFunc(all, hasIncompleteName)
}

const routerLabels = "traefik.http.routers"

func ruleLabel(router string) string { return routerLabels + "." + router + ".rule" }

// labeledRouters returns the HTTP routers in some labels, unless those disable Traefik.
func labeledRouters(labels settings) map[string]settings {
	if strings.EqualFold(proxyrule.Get(labels, "traefik.enable"), "false") {
		return nil
	}
	return proxyrule.Objects(labels, routerLabels)
}

// hostOfRouter returns what the hosts of a router share. All keys are in lower case.
func hostOfRouter(labels, router settings) host {
	balancer, isOwn := proxyrule.LoadBalancer(labels, strings.TrimSuffix(router["service"], "@docker"))
	port := parsePort(balancer["server.port"])
	return host{
		program:       traefik,
		network:       cmp.Or(labels["traefik.docker.network"], labels["traefik.swarm.network"]),
		lacksEnable:   labels["traefik.enable"] == "",
		entryPoints:   words(strings.ToLower(router["entrypoints"])),
		upstream:      address{scheme: balancer["server.scheme"], port: port},
		usesImagePort: isOwn && port == 0 && balancer["server.url"] == "",
	}
}

// hostOfCaddyLabel returns what the hosts of a site block share.
func hostOfCaddyLabel(reverseProxy string) host {
	h := host{program: caddy}
	if matcher, scheme, port, isOwn := proxyrule.CaddyUpstreams(reverseProxy); isOwn && len(matcher) <= 1 {
		h.upstream = address{scheme: scheme, port: parsePort(port)}
		h.upstream.port = h.upstream.portOrDefault()
	}
	return h
}

// LowestExposedPort returns the port that Traefik takes if no label names one, or 0.
func LowestExposedPort(v *state.View, task *state.Task, r *state.Report) uint16 {
	spec := v.ServiceSpec(task.Spec)
	declared, _ := state.ExposedPorts.Get(v, task.Spec+"/"+task.Stack+"/"+spec.Name)
	var ports []uint16
	for _, p := range spec.Ports {
		ports = append(ports, p.Target)
	}
	for _, text := range slices.Concat(declared.Value, r.Exposed[spec.Name]) {
		numbers, _, _ := strings.Cut(text, "/")
		first, _, _ := strings.Cut(numbers, "-")
		ports = append(ports, parsePort(first))
	}
	if len(ports) == 0 {
		return 0
	}
	return slices.Min(ports)
}

var plainPath = regexp.MustCompile(`^/[\w./~-]{0,200}$`)

// hostsInRule returns the hosts of the alternatives that a check can meet.
func hostsInRule(rule string) (all []host) {
	alternatives, _ := proxyrule.Parse(rule) // see [Warnings]
	for _, matchers := range alternatives {
		var names []string
		var h host
		prefix := ""
		isReachable := true
		for _, m := range matchers {
			switch name := strings.ToLower(m.Name); {
			case name == "host", name == "hostheader":
				names = m.Args
			case (name == "path" || name == "pathprefix") && len(m.Args) > 0 && plainPath.MatchString(m.Args[0]):
				prefix = m.Args[0]
			case name == "clientip":
				h.isRestricted = true
			case name != "": // a negation usually excludes other requests
				isReachable = false
			}
		}
		for _, name := range names {
			a, isValid := parseAddress(name + prefix)
			isListed := func(other host) bool { return other.address == a }
			if isValid && isReachable && len(all) < MaxPerService && !slices.ContainsFunc(all, isListed) {
				h.address = a
				all = append(all, h)
			}
		}
	}
	return all
}

var (
	labelLookup = regexp.MustCompile(`^index \.Labels \\?"(.+?)\\?"$`)
	notInName   = regexp.MustCompile(`[^A-Za-z0-9]+`)
)

// hostsByDefaultRule returns the hosts of a service that enables Traefik and has no rule of its own.
func hostsByDefaultRule(key string, spec *manifest.Service, template string) []host {
	c := spec.Main()
	isEnabled := strings.EqualFold(c.Labels["traefik.enable"], "true")
	routers := labeledRouters(c.Labels)
	hasRule := func(name string) bool { return proxyrule.Get(routers[name], "rule") != "" }
	hasOtherProtocol := len(proxyrule.Below(c.Labels, "traefik.tcp"))+len(proxyrule.Below(c.Labels, "traefik.udp")) > 0
	if template == "" || !isEnabled || hasOtherProtocol || slices.ContainsFunc(state.Keys(routers), hasRule) {
		return nil
	}
	labels := maps.Clone(c.Labels)
	labels["com.docker.compose.service"] = spec.Name
	labels["com.docker.compose.project"] = lookup.StackName(key)
	normalize := func(name string) string { return strings.Trim(notInName.ReplaceAllString(name, "-"), "-") }
	values := map[string]string{".ContainerName": c.ContainerName, ".Name": normalize(spec.Name + "_" + lookup.StackName(key))}
	rule := templateAction.ReplaceAllStringFunc(template, func(action string) string {
		field, isNormalized := strings.CutPrefix(submatch(templateAction, action), "normalize ")
		value := cmp.Or(values[field], labels[submatch(labelLookup, field)])
		if isNormalized {
			value = normalize(value)
		}
		return cmp.Or(value, unknownValue)
	})
	if len(routers) == 0 {
		labels[ruleLabel("default")] = rule
	}
	for _, name := range state.Keys(routers) { // they have other settings
		labels[ruleLabel(name)] = rule
	}
	return hostsInLabels(labels, spec.Sensitive)
}

// caddyHosts parses the addresses of a site block. They use TLS, unless they say otherwise.
func caddyHosts(list string) (all []host) {
	for _, text := range words(list) {
		a, isValid := parseAddress(strings.TrimSuffix(text, "*"))
		if a.scheme == "" && a.port != 0 && a.port != 80 {
			a.scheme = "https"
		}
		if isValid {
			all = append(all, host{address: a})
		}
	}
	return all
}

func words(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return strings.ContainsRune(" \t\r\n,`\"'\\", r) })
}

// submatch returns the first group of the first match, or "".
func submatch(pattern *regexp.Regexp, text string) string {
	if m := pattern.FindStringSubmatch(text); m != nil {
		return m[1]
	}
	return ""
}

// LabeledHostNames returns the names of the hosts in the labels of a service.
func LabeledHostNames(spec *manifest.Service) (names []string) {
	for _, h := range labeledHosts(spec) {
		names = append(names, h.host)
	}
	return names
}
