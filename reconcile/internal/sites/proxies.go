package sites

import (
	"cmp"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reads the hosts of Traefik, Caddy and nginx from labels and mounted files. It does not validate them: the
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
	lacksEnable   bool     // its container has no label traefik.enable
	usesImagePort bool     // no label names a port, so Traefik takes an exposed one
	upstream      address  // a label has only its scheme and port; a file has a port only for HTTP
	isSecret      bool
}

func (h *host) target(of kind) target {
	return target{
		kind: of, url: h.host + strings.TrimSuffix(h.path, "/"), isSecret: h.isSecret,
		Request: Request{Host: h.host, Path: cmp.Or(h.path, "/")},
	}
}

// behind returns the request that the proxy would pass on.
func (h *host) behind() target {
	t := h.target(kindBehind)
	if h.usesImagePort {
		t.exposedScheme = cmp.Or(h.upstream.scheme, "http")
	}
	t.setPort(h.upstream.port, h.upstream.scheme == "https")
	t.H2C = h.upstream.scheme == "h2c"
	t.StopsAtRedirect = t.Path != "/"
	return t
}

func targetsBehindLabels(spec *manifest.Service) (all []target) {
	for _, h := range labeledHosts(spec) {
		if h.upstream.port != 0 || h.usesImagePort {
			all = append(all, h.behind())
		}
	}
	return all
}

var (
	traefikRouter  = regexp.MustCompile(`^traefik\.http\.routers\.[^.]+\.rule$`)
	traefikService = regexp.MustCompile(`^traefik\.http\.services\.([^.]+)\.loadbalancer\.`)
	caddyLabel     = regexp.MustCompile(`^caddy(_\d+)?$`)
	caddyUpstreams = regexp.MustCompile(`^\{\{\s*upstreams(?:\s+(https?|h2c))?(?:\s+(\d+))?\s*\}\}$`)
)

// labeledHosts lists the hosts in the labels of a service and its containers.
func labeledHosts(spec *manifest.Service) []host {
	all := hostsInLabels(spec.Labels, spec.Sensitive)
	for i := range spec.Containers {
		all = append(all, hostsInLabels(spec.Containers[i].Labels, spec.Sensitive)...)
	}
	return all[:min(len(all), maxPerService)]
}

func hostsInLabels(written map[string]string, sensitive []string) (all []host) {
	labels := map[string]string{}
	for _, key := range state.Keys(written) {
		labels[strings.ToLower(key)] = written[key]
	}
	for _, key := range state.Keys(labels) {
		var found []host
		var common host
		switch {
		case traefikRouter.MatchString(key) && !strings.EqualFold(labels["traefik.enable"], "false"):
			router := strings.TrimSuffix(key, "rule")
			found = hostsInRule(labels[key])
			common.program = traefik
			common.lacksEnable = labels["traefik.enable"] == ""
			common.entryPoints = words(strings.ToLower(labels[router+"entrypoints"]))
			common.upstream, common.usesImagePort = traefikUpstream(labels, strings.ToLower(labels[router+"service"]))
		case caddyLabel.MatchString(key):
			found = caddyHosts(labels[key])
			common.program = caddy
			if m := caddyUpstreams.FindStringSubmatch(labels[key+".reverse_proxy"]); m != nil {
				common.upstream = address{scheme: m[1], port: parsePort(m[2])}
				common.upstream.port = common.upstream.portOrDefault()
			}
		}
		isOfLabel := func(path string) bool { return strings.HasSuffix(strings.ToLower(path), "labels."+key) }
		for _, h := range found {
			common.address = h.address
			common.isSecret = slices.ContainsFunc(sensitive, isOfLabel)
			all = append(all, common)
		}
	}
	return all
}

// traefikUpstream returns the port of the named service, or of the container's only one.
func traefikUpstream(labels map[string]string, service string) (a address, usesImagePort bool) {
	service = strings.TrimSuffix(service, "@docker")
	for _, key := range state.Keys(labels) {
		if m := traefikService.FindStringSubmatch(key); len(m) > 1 && cmp.Or(service, m[1]) == m[1] {
			a = address{scheme: labels[m[0]+"server.scheme"], port: parsePort(labels[m[0]+"server.port"])}
			return a, a.port == 0 && labels[m[0]+"server.url"] == ""
		}
	}
	return a, service == ""
}

// lowestExposedPort returns the port that Traefik takes if no label names one, or 0.
func lowestExposedPort(v *state.View, task *state.Task, r *state.Report) uint16 {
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

var (
	hostMatcher = regexp.MustCompile(`(?:^|[^!\w])Host\(([^)]*)\)`)
	pathMatcher = regexp.MustCompile("&&[ (]*Path(?:Prefix)?\\([`\"](/[\\w./~-]{0,200})[`\"]")
	// otherMatcher matches the conditions that a check may not meet.
	otherMatcher = regexp.MustCompile(`&&[ (]*(ClientIP|Header|Method|Query|PathRegexp)`)
)

func hostsInRule(rule string) (all []host) {
	if otherMatcher.MatchString(rule) {
		return nil
	}
	for _, m := range hostMatcher.FindAllStringSubmatchIndex(rule, maxPerService) {
		conditions := rule[m[1]:]
		if isGrouped := strings.Contains(conditions, ")) &&"); !isGrouped {
			conditions, _, _ = strings.Cut(conditions, "Host(")
		}
		for _, name := range words(rule[m[2]:m[3]]) {
			if a, isValid := parseAddress(name + submatch(pathMatcher, conditions)); isValid {
				all = append(all, host{address: a})
			}
		}
	}
	return all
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

// proxyFiles is what a service's command and mounted files say about it as a proxy.
type proxyFiles struct {
	needsEnable bool // Traefik ignores containers without traefik.enable
	hosts       []host
	entryPoints map[string]uint16 // of Traefik
}

var (
	comment     = regexp.MustCompile(`(?m)(^|\s)#.*`)
	variable    = regexp.MustCompile(`\{\$(\w+)\}|\$\{(\w+)\}|\{\{ *env "(\w+)" *\}\}`)
	entryPoint  = regexp.MustCompile(`(?i)([a-z0-9-]+)(?:[._]|[:\]][\s{]+)address\s*[=:]\s*["']?[\d.]*:(\d+)`)
	nginxFile   = regexp.MustCompile(`\.conf(\.template)?$|/sites-enabled/`)
	caddyFile   = regexp.MustCompile(`(?i)caddyfile$|\.caddy$`)
	traefikFile = regexp.MustCompile(`\.(ya?ml|toml)$`)
)

func runsProxy(spec *manifest.Service, program string) bool {
	return slices.ContainsFunc(spec.Containers, func(c manifest.Container) bool {
		image, _, _ := strings.Cut(path.Base(c.Image), "@")
		image, _, _ = strings.Cut(image, ":")
		isStarted := func(words *[]string) bool {
			return words != nil && len(*words) > 0 && path.Base((*words)[0]) == program
		}
		isVariant := program == caddy && strings.HasPrefix(image, caddy) // images with plugins
		return image == program || isVariant || isStarted(c.Entrypoint) || isStarted(c.Command)
	})
}

func readProxyFiles(spec *manifest.Service, files change.MountedFiles) proxyFiles {
	p := proxyFiles{entryPoints: map[string]uint16{}}
	isTraefik := runsProxy(spec, traefik)
	for i := range spec.Containers {
		c := &spec.Containers[i]
		texts := map[string]string{}
		for _, m := range c.Mounts {
			if m.Digest != "" && files != nil {
				maps.Copy(texts, files(m))
			}
		}
		var settings, nginx []string
		for _, name := range state.Keys(texts) {
			read := func() string { return expand(comment.ReplaceAllString(texts[name], "$1"), spec, c) }
			switch {
			case isTraefik && traefikFile.MatchString(name):
				settings = append(settings, read())
			case caddyFile.MatchString(name):
				p.hosts = append(p.hosts, hostsInCaddyfile(read())...)
			case nginxFile.MatchString(name):
				nginx = append(nginx, read())
			}
		}
		p.hosts = append(p.hosts, hostsInNginx(strings.Join(nginx, "\n"))...)
		if isTraefik {
			p.readTraefik(c, settings)
		}
	}
	return p
}

// expand replaces the variables of a file, unless they are secret.
func expand(text string, spec *manifest.Service, c *manifest.Container) string {
	return variable.ReplaceAllStringFunc(text, func(use string) string {
		name := strings.Join(variable.FindStringSubmatch(use)[1:], "")
		if c.Env[name] == "" || slices.Contains(spec.Sensitive, "containers["+c.Name+"].env."+name) {
			return "$"
		}
		return c.Env[name]
	})
}

var (
	notExposed     = regexp.MustCompile(`(?i)exposedByDefault\W+false`)
	ruleLine       = regexp.MustCompile(`\brule\s*[:=](.*)`)
	serviceSetting = regexp.MustCompile(`\bservice\s*[:=]\s*["']?([\w-]+)`)
)

func (p *proxyFiles) readTraefik(c *manifest.Container, settings []string) {
	text := strings.Join(settings, "\n")
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		for _, h := range hostsInRule(submatch(ruleLine, line)) {
			if service := submatch(serviceSetting, sectionAround(lines, i)); service != "" && len(p.hosts) < maxPerSource {
				url := regexp.MustCompile(`(?is)[\s.]` + service + `(?::[\s{]+|\.)loadBalancer.*?\burl\W+([\w:/.-]+)`)
				h.upstream = upstreamAt(submatch(url, text), true)
			}
			p.hosts = append(p.hosts, h)
		}
	}
	if c.Entrypoint != nil {
		settings = append(settings, *c.Entrypoint...)
	}
	if c.Command != nil {
		settings = append(settings, *c.Command...)
	}
	for _, name := range state.Keys(c.Env) {
		settings = append(settings, name+"="+c.Env[name])
	}
	p.needsEnable = slices.ContainsFunc(settings, notExposed.MatchString)
	for _, m := range entryPoint.FindAllStringSubmatch(strings.Join(settings, "\n"), -1) {
		p.entryPoints[strings.ToLower(m[1])] = parsePort(m[2])
	}
}

// upstreamAt parses an upstream in a file.
func upstreamAt(text string, isHTTP bool) address {
	a, _ := parseAddress(text)
	a.port = a.portOrDefault()
	if !isHTTP {
		a.port = 0
	}
	return a
}

// sectionAround returns the YAML mapping or TOML table that has a line.
func sectionAround(lines []string, at int) string {
	if serviceSetting.MatchString(lines[at]) {
		return lines[at]
	}
	indent := func(line string) int { return len(line) - len(strings.TrimLeft(line, " \t")) }
	isOutside := func(line string) bool {
		text := strings.TrimSpace(line)
		return text != "" && indent(line) < indent(lines[at]) || strings.HasPrefix(text, "[")
	}
	first, end := at, at
	for first > 0 && !isOutside(lines[first-1]) {
		first--
	}
	for end < len(lines) && !isOutside(lines[end]) {
		end++
	}
	return strings.Join(lines[first:end], "\n")
}

// cutBlock splits a text that follows an opening brace at the matching one.
func cutBlock(text string) (body, rest string) {
	depth := 1
	for i, r := range text {
		switch r {
		case '{':
			depth++
		case '}':
			depth--
		}
		if depth == 0 {
			return text[:i], text[i+1:]
		}
	}
	return text, ""
}

// nextBlock finds a block by its header, which ends with the brace. name is the header's first group.
func nextBlock(header *regexp.Regexp, text string) (name, body, rest string) {
	m := header.FindStringSubmatchIndex(text)
	if m == nil {
		return "", "", ""
	}
	body, rest = cutBlock(text[m[1]:])
	return text[m[2]:m[3]], body, rest
}

var (
	caddySite     = regexp.MustCompile(`(?m)^([^{}\n]*)\{\s`)
	caddyUpstream = regexp.MustCompile(`\b(?:reverse_proxy|php_fastcgi)\s+(?:/?\*\s+)?(\w\S*)`)
)

func hostsInCaddyfile(text string) (all []host) {
	if !caddySite.MatchString(text) { // a single site needs no braces
		text = strings.Replace(strings.TrimSpace(text), "\n", " {\n", 1)
	}
	for text != "" {
		var addresses, body string
		addresses, body, text = nextBlock(caddySite, text)
		for _, h := range caddyHosts(addresses) {
			h.upstream = upstreamAt(submatch(caddyUpstream, body), !strings.Contains(body, "fastcgi"))
			all = append(all, h)
		}
	}
	return all
}

var (
	nginxServer   = regexp.MustCompile(`\b(server)\s*\{`)
	nginxRoot     = regexp.MustCompile(`\blocation\s+(/)\s*\{`)
	nginxNames    = regexp.MustCompile(`\bserver_name\s+([^;]*);`)
	nginxListen   = regexp.MustCompile(`\blisten\s+(?:0\.0\.0\.0:|\*:)?(\d+)(\s[^;]*)?;`)
	nginxPass     = regexp.MustCompile(`\b(?:proxy|fastcgi|uwsgi)_pass\s+(?:https?://)?(\$?[\w.-]+(?::\d+)?)`)
	nginxUpstream = regexp.MustCompile(`\b(?:upstream\s+([\w.-]+)\s*\{[^}]*?\bserver|set\s+(\$\w+))\s+"?(?:https?://)?([\w.-]+(?::\d+)?)`)
)

func hostsInNginx(text string) (all []host) {
	aliases := map[string]string{}
	addAliases := func(text string) {
		for _, m := range nginxUpstream.FindAllStringSubmatch(text, -1) {
			aliases[m[1]+m[2]] = m[3]
		}
	}
	addAliases(text)
	for text != "" {
		var body string
		_, body, text = nextBlock(nginxServer, text)
		addAliases(body)
		_, root, _ := nextBlock(nginxRoot, body)
		pass := cmp.Or(submatch(nginxPass, root), submatch(nginxPass, body))
		isHTTP := strings.Contains(root, "http://"+pass)
		if name, port, hasPort := strings.Cut(pass, ":"); hasPort {
			pass = cmp.Or(aliases[name], name) + ":" + port
		}
		upstream := upstreamAt(cmp.Or(aliases[pass], pass), isHTTP)
		listeners := nginxListen.FindAllStringSubmatch(body, maxPerService)
		if !strings.Contains(body, "listen") {
			listeners = [][]string{{"", "80", ""}}
		}
		for _, name := range words(submatch(nginxNames, body)) {
			a, isValid := parseAddress(name)
			for _, m := range listeners {
				a.port = parsePort(m[1])
				a.scheme = map[bool]string{false: "http", true: "https"}[strings.Contains(m[2], "ssl")]
				isPlainTCP := !strings.Contains(m[2], "proxy_protocol") && !strings.Contains(m[2], "quic")
				if isValid && isPlainTCP {
					all = append(all, host{address: a, upstream: upstream})
				}
			}
		}
	}
	return all
}
