package traefik

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/manifest/proxyrule"
)

// This file reads the labels of caddy-docker-proxy. Any directive that it does not know may refuse requests.

var (
	inertForCaddy = regexp.MustCompile(`docker\.sock$|^/(data|config)(/caddy)?$|^/etc/(localtime|timezone)$|^/var/log|` +
		`^(TZ|DOCKER_HOST|CADDY_INGRESS_NETWORKS|CADDY_DOCKER_(NO_SCOPE|POLLING_INTERVAL)|\w+_(TOKEN|KEY))$`)
	// caddyOrder matches the numbers that order or isolate a directive.
	caddyOrder       = regexp.MustCompile(`^\d+_|_\d+$`)
	inertCaddyGlobal = regexp.MustCompile(`^(email|acme_ca|acme_dns|log|debug|admin)(\.|$)`)
)

const caddyDNSChallenge = "Caddy used the DNS challenge; run `gitopsctl ingress set --dns-provider NAME --acme-challenge dns-01`"

// caddySite is one site block. Its directives are keyed by the rest of their labels.
type caddySite struct {
	owner      *service
	addresses  text
	directives settings
}

func caddySites(s *service) (sites []caddySite) {
	for _, name := range s.allLabels.sections() {
		if proxyrule.IsCaddyBlock(name) {
			sites = append(sites, caddySite{s, s.allLabels[name], s.allLabels.below(name)})
		}
	}
	return sites
}

// directiveName removes the numbers from a key.
func directiveName(key string) string {
	parts := strings.Split(key, ".")
	for i := range parts {
		parts[i] = caddyOrder.ReplaceAllString(parts[i], "")
	}
	return strings.Join(parts, ".")
}

func (c *converter) readCaddySites() {
	p := c.findProxy("caddy-docker-proxy", inertForCaddy)
	p.lookFor = "basic_auth, forward_auth, remote_ip and client_auth"
	var sites []caddySite
	for _, s := range c.services {
		for _, site := range caddySites(s) {
			if site.addresses.value == "" || site.addresses.raw == `{{""}}` {
				p.readGlobalOptions(site)
			} else if !strings.HasPrefix(site.addresses.value, "(") { // a snippet matters where it is imported
				sites = append(sites, site)
			}
		}
	}
	first := len(c.routers)
	for _, site := range sites {
		c.readCaddySite(p, site)
	}
	// Caddy merges the blocks of a host, so the directives of one protect the upstreams of all.
	for _, r := range c.routers[first:] {
		for _, other := range c.routers[first:] {
			if r.failure == "" && other.isStricterThan(r) && r.sharesHostWith(other) {
				r.failure = fmt.Sprintf("the labels of %s (%s) may also restrict its host; write the route by hand",
					other.name, other.pos.File)
			}
		}
	}
}

func (r *router) sharesHostWith(other *router) bool {
	return slices.ContainsFunc(r.matches, func(a match) bool {
		return slices.ContainsFunc(other.matches, func(b match) bool {
			isUnsure := (a.host.isUnknown() || b.host.isUnknown()) && r.owner.stack != other.owner.stack
			if isUnsure { // different first labels still tell two hosts apart
				first, second := strings.Split(a.host.value, ".")[0], strings.Split(b.host.value, ".")[0]
				isUnsure = first == second || strings.Contains(first+second, unknownMark)
			}
			return isUnsure || b.host.value == "" || a.host.value == b.host.value
		})
	})
}

func (p *siteProxy) readGlobalOptions(site caddySite) {
	for _, key := range slices.Sorted(maps.Keys(site.directives)) {
		switch directiveName(key) {
		case "acme_dns":
			p.acmeDifferences = append(p.acmeDifferences, caddyDNSChallenge)
		case "acme_ca":
			p.acmeDifferences = append(p.acmeDifferences, "Caddy used another CA; run `gitopsctl ingress set --acme-directory URL`")
		}
		if !inertCaddyGlobal.MatchString(directiveName(key)) {
			p.unread = cmp.Or(p.unread, "service "+site.owner.name+" sets Caddy's global option "+key)
		}
	}
}

// readCaddySite adds a router for each address and reverse_proxy.
func (c *converter) readCaddySite(p *siteProxy, site caddySite) {
	addresses, ok := site.owner.splitSites(site.addresses)
	if !ok {
		r := c.newSite(p, site.owner, site.addresses.pos)
		r.matches = []match{{}}
		r.refuseAsGuard("one variable holds several of its addresses; write them out")
		return
	}
	upstreams := slices.DeleteFunc(slices.Sorted(maps.Keys(site.directives)), func(key string) bool {
		return !slices.Contains([]string{"reverse_proxy", "handle.reverse_proxy", "handle_path.reverse_proxy"}, directiveName(key))
	})
	if len(upstreams) == 0 {
		upstreams = []string{""}
	}
	for _, address := range addresses {
		for _, key := range upstreams {
			r := c.newSite(p, site.owner, site.addresses.pos)
			r.readCaddyAddress(address)
			c.readCaddyDirectives(r, site)
			r.readCaddyUpstream(site, key)
			if r.tls == manifest.TLSAuto {
				r.differences = p.acmeDifferences
			}
			c.finishSite(p, r)
		}
	}
}

func (r *router) readCaddyAddress(address text) {
	host := address
	for scheme, port := range map[string]string{"http://": ":80", "https://": ":443"} {
		if strings.HasPrefix(address.raw, scheme) || strings.HasSuffix(address.raw, port) {
			host = r.expand(strings.TrimSuffix(strings.TrimPrefix(address.raw, scheme), port), address.pos)
			if port == ":80" {
				r.tls = manifest.TLSOff
			}
		}
	}
	m, ok := hostMatch(host)
	if ok {
		r.matches = []match{m}
		return
	}
	r.failure = "its address " + address.raw + " is not a host on port 80 or 443; write the route by hand"
	// Caddy prefers an exact host to a wildcard or a port alone. Any other address may be one of an exact host.
	bare := host.value[strings.LastIndex(host.value, "//")+1:]
	bare, _, _ = strings.Cut(strings.TrimPrefix(bare, "/"), "/")
	if bare, _, _ = strings.Cut(bare, ":"); bare != "" && bare[0] != '*' {
		if m, ok = hostMatch(text{value: bare}); !ok {
			m = match{}
		}
		r.matches = []match{m}
	}
}

func (c *converter) readCaddyDirectives(r *router, site caddySite) {
	var users []string
	for _, key := range slices.Sorted(maps.Keys(site.directives)) {
		value := site.directives[key]
		name, rest, _ := strings.Cut(directiveName(key), ".")
		isAuth := name == "basicauth" || name == "basic_auth"
		switch {
		case name == "log", name == "reverse_proxy" && rest == "":
		case (name == "handle" || name == "handle_path") && rest == "reverse_proxy":
		case (name == "handle" || name == "handle_path") && len(site.directives.below(key)) > 0:
		case name == "encode":
			r.addRule(&accessRule{name: "compress", body: map[string]any{"compress": true}}, false)
		case name == "tls" && rest == "" && value.raw == "internal":
			r.tls = cmp.Or(r.tls, manifest.TLSInternal)
		case name == "tls" && rest == "" && strings.Contains(value.value, "@"): // the ACME account
		case name == "tls" && (rest == "dns" || rest == "resolvers"):
			c.addStep(caddyDNSChallenge)
		case isAuth && rest == "" && (value.raw == "" || value.raw == "*" || value.raw == "/*"):
			if len(site.directives.below(key)) == 0 {
				r.refuseAsGuard("its %s has no users", name)
			}
		case isAuth && rest != "" && !strings.Contains(rest, "."):
			users = append(users, rest+":"+value.raw)
		default:
			r.refuseAsGuard("its directive %s is not converted, and may restrict access; write the route by hand", key)
		}
	}
	if kinds := slices.DeleteFunc(site.directives.sections(), func(key string) bool {
		return !strings.HasPrefix(directiveName(key), "basic")
	}); len(kinds) > 1 {
		r.refuseAsGuard("it has several basic_auth directives; write the route by hand")
	}
	if len(users) > 0 {
		list := r.expand(strings.Join(users, ","), r.pos)
		name := ruleName(fmt.Sprintf("%s-%s-%.4s", r.owner.stack.Name, r.name, manifest.Hash(r.owner.stack.Dir+list.raw)))
		from := &object{name: "basic_auth", pos: r.pos, settings: settings{"basicauth.users": list}}
		r.addRule(&accessRule{name: name, body: map[string]any{"basicAuth": name + "-users"}, home: r.owner.stack, from: from}, true)
	}
}

func (r *router) readCaddyUpstream(site caddySite, key string) {
	pattern, scheme, port, isOwn := proxyrule.CaddyUpstreams(site.directives[key].raw)
	if !isOwn {
		r.refuseAsGuard("it has no reverse_proxy to {{upstreams}}; write the route by hand")
		return
	}
	if block, _, isNested := strings.Cut(key, "."); isNested {
		if pattern != "" {
			r.refuseAsGuard("its %s has a path of its own; write the route by hand", key)
		}
		const beforeReverseProxy = 1 << 16 // in Caddy's order of directives
		pattern = site.directives[block].raw
		if r.failure == "" {
			r.priority = beforeReverseProxy
		}
		if directiveName(block) == "handle_path" {
			r.strip = []string{strings.TrimSuffix(pattern, "*")}
		}
	}
	prefix, isPrefix := strings.CutSuffix(cmp.Or(pattern, "*"), "*")
	if !isValidPath(prefixPath, cmp.Or(prefix, "/")) {
		r.refuseAsGuard("its matcher %s is not a path or a prefix; write the route by hand", pattern)
	}
	if r.failure != "" {
		return
	}
	r.priority += len(prefix)
	r.matches[0].path = literal(prefix, r.pos)
	if !isPrefix {
		r.matches[0].kind = exactPath
	}
	r.route.Port = number(cmp.Or(port, map[bool]string{true: "443", false: "80"}[scheme == "https"]))
	if scheme != "http" {
		r.route.Protocol = scheme
	}
}
