package traefik

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/manifest/proxyrule"
)

// reviewAccess is the access rule that stands for the part of Traefik's configuration that is not in the work tree.
const reviewAccess = "traefik-review"

// object is a router or middleware. The owner is nil for one of the file provider.
type object struct {
	name     string
	owner    *service
	settings settings
	pos      manifest.Pos
	conflict bool // another service defines it differently
}

// expand replaces variables, which only labels have.
func (o *object) expand(raw string, pos manifest.Pos) text {
	if o.owner == nil {
		return text{raw, strings.ReplaceAll(raw, "$$", "$"), pos}
	}
	return o.owner.stack.expand(raw, pos)
}

// labelProviders gives one name to the providers that read labels or tags.
var labelProviders = strings.NewReplacer("swarm", "docker", "consulcatalog", "docker", "nomad", "docker")

// qualify returns NAME@PROVIDER for a name that the object refers to.
func (o *object) qualify(name string) string {
	name, provider, _ := strings.Cut(name, "@")
	if provider == "" && o.owner == nil {
		provider = "file"
	}
	return name + "@" + labelProviders.Replace(cmp.Or(provider, "docker"))
}

type router struct {
	object
	proxy    string  // that served it
	matches  []match // nil if it handles no HTTP request
	priority int
	guards   []string // the middlewares that may refuse a request

	isDashboard  bool
	onlyRedirect bool // to HTTPS
	tls          string
	target       *service
	route        route // without its match
	rules        []*accessRule
	strip        []string

	twin    *router // the HTTPS router that takes over from this plain one
	failure string
	awaited []string

	differences []string // from what the proxy did, each with its remedy
}

func objectsOf(all settings, section string, owner *service) (objects []*object) {
	byName := proxyrule.Objects(all, section)
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		o := &object{name: name, owner: owner, settings: byName[name]}
		for _, value := range o.settings {
			if o.pos.File == "" || value.pos.Line < o.pos.Line {
				o.pos = value.pos
			}
		}
		objects = append(objects, o)
	}
	return objects
}

func (c *converter) collectObjects() {
	c.addObjects(c.proxy.dynamic, nil)
	for _, s := range c.services {
		labels, count := s.labels.below("traefik"), len(c.routers)
		c.addObjects(labels, s)
		if len(c.routers) > count || !labels.get("enable").isTrue() && !labels.has("frontend") {
			continue
		}
		r := &router{object: object{name: s.name, pos: cmp.Or(labels.get("frontend.rule").pos, labels.get("enable").pos)}}
		r.failure = "it has no rule, and Traefik's defaultRule is not converted"
		if labels.has("frontend") {
			r.failure = "it has labels of Traefik 1; write the route by hand"
		}
		if labels.has("frontend") || !labels.has("http.middlewares") {
			c.routers = append(c.routers, r)
		}
	}
}

func (c *converter) addObjects(all settings, owner *service) {
	for _, m := range objectsOf(all, "http.middlewares", owner) {
		isEqual := func(a, b text) bool { return a.value == b.value }
		if first := c.middlewares[m.qualify(m.name)]; first == nil {
			c.middlewares[m.qualify(m.name)] = m
		} else if !maps.EqualFunc(first.settings, m.settings, isEqual) {
			first.conflict = true
		}
	}
	for _, o := range objectsOf(all, "http.routers", owner) {
		c.routers = append(c.routers, &router{proxy: "Traefik", object: *o})
	}
	for _, o := range append(objectsOf(all, "tcp.routers", owner), objectsOf(all, "udp.routers", owner)...) {
		c.routers = append(c.routers, &router{proxy: "Traefik", object: *o, failure: "it routes TCP or UDP; publish a port instead"})
	}
}

func (c *converter) convertRouter(r *router) error {
	if r.failure != "" {
		return nil
	}
	if r.owner != nil && !c.proxy.exposes(r.owner) {
		return errors.New("the labels of its service are not enabled for Traefik")
	}
	rule := r.settings.get("rule")
	r.priority, _ = strconv.Atoi(r.settings.get("priority").value)
	r.priority = cmp.Or(r.priority, len(rule.value))
	r.isDashboard = slices.Contains([]string{"api@internal", "dashboard@internal"}, r.settings.get("service").value)
	var ruleErr error
	if r.matches, ruleErr = parseRule(rule, r.expand); ruleErr != nil {
		r.matches = []match{{}}
	}
	for _, m := range r.matches {
		if m.unsupported != "" {
			ruleErr = fmt.Errorf("its rule has %s, which routes cannot express", m.unsupported)
		} else if m.host.value == "" && ruleErr == nil {
			ruleErr = errors.New("its rule matches every host; add Host(...), because a route needs one")
		}
	}
	middlewareErr := c.readMiddlewares(r)
	if err := cmp.Or(ruleErr, middlewareErr, c.checkTLSOptions(r)); err != nil || r.onlyRedirect || r.isDashboard {
		return err
	}
	for _, m := range r.matches {
		if _, ok := r.strips(m); !ok {
			return errors.New("its stripPrefix removes something other than the prefix of its rule")
		}
	}
	return c.readTarget(r)
}

// strips reports whether the match's prefix is removed. ok is false if something else may be.
func (r *router) strips(m match) (strips, ok bool) {
	for _, prefix := range r.strip {
		if m.overlaps(match{path: text{value: prefix}}) { // Traefik removes the first that fits
			return true, m.kind != regexPath && strings.TrimSuffix(prefix, "/") == strings.TrimSuffix(m.path.value, "/")
		}
	}
	return false, true
}

func (c *converter) checkTLSOptions(r *router) error {
	names := []string{cmp.Or(r.settings.get("tls.options").value, "default")}
	for _, entryPoint := range c.entryPoints(r) {
		names = append(names, cmp.Or(c.proxy.static.get("entrypoints."+entryPoint+".http.tls.options").value, "default"))
	}
	for _, name := range names {
		name, _, _ = strings.Cut(name, "@")
		options := c.proxy.dynamic.below("tls.options." + name)
		if r.tls != manifest.TLSOff && (options.has("clientauth") || (name != "default" && len(options) == 0)) {
			r.guards = append(r.guards, "tls "+name)
			return fmt.Errorf("its TLS options %s may require client certificates, which routes do not support", name)
		}
	}
	return nil
}

func (c *converter) entryPoints(r *router) []string {
	names := splitList(r.settings.get("entrypoints").value)
	if len(names) == 0 {
		names = c.proxy.defaultEntryPoints()
	}
	if slices.ContainsFunc(names, c.proxy.isPublic) {
		names = slices.DeleteFunc(names, func(name string) bool { return !c.proxy.isPublic(name) })
	}
	return names
}

// readMiddlewares reads those of the router and of its entry points, and finds out whether it uses TLS.
func (c *converter) readMiddlewares(r *router) error {
	var names, plain []string
	r.tls = manifest.TLSOff
	for _, name := range c.entryPoints(r) {
		own := c.proxy.static.below("entrypoints." + name + ".http")
		isGuessed := c.proxy.static == nil && (name == "websecure" || name == "https")
		switch {
		case r.settings.has("tls") && own.has("redirections"):
			continue
		case isGuessed || r.settings.has("tls") || own.has("tls"):
			hasResolver := r.settings.has("tls.certresolver") || own.has("tls.certresolver") || c.proxy.static == nil
			if r.tls != manifest.TLSAuto {
				r.tls = map[bool]string{true: manifest.TLSAuto, false: manifest.TLSInternal}[hasResolver]
			}
		case own.has("redirections"):
			continue
		default:
			plain = append(plain, name)
		}
		names = append(names, splitList(own.get("middlewares").value)...)
		if !c.proxy.isPublic(name) {
			r.addRule(&accessRule{name: ruleName("entrypoint-" + name), hint: "Traefik served the entry point " + name +
				" only on another port or address than 80 and 443 of all; limit it with allowFrom"}, true)
		}
	}
	if c.proxy.unread != "" {
		r.addRule(&accessRule{name: reviewAccess, hint: c.proxy.unread + "; add what that configuration requires of all " +
			"requests, or write {} if nothing"}, true)
	}
	r.onlyRedirect = r.tls == manifest.TLSOff && len(plain) == 0
	err := c.addMiddlewares(r, &r.object, append(names, splitList(r.settings.get("middlewares").value)...), 0)
	for _, key := range []string{"middlewares", "entrypoints", "priority"} {
		if r.settings.get(key).hasVariable() {
			r.guards = append(r.guards, r.name)
			return fmt.Errorf("its %s depend on a variable, which may differ in the cluster; write them out", key)
		}
	}
	return err
}

func (r *router) addRule(rule *accessRule, isGuard bool) {
	if slices.ContainsFunc(r.rules, func(other *accessRule) bool { return other.name == rule.name }) {
		return
	}
	r.rules = append(r.rules, rule)
	if isGuard {
		r.guards = append(r.guards, rule.name)
	}
}

// findBackend returns the Compose service and the settings of a Traefik service. An empty name means the owner's only one.
func (c *converter) findBackend(from *object, name string) (*service, settings, error) {
	bare, provider, _ := strings.Cut(from.qualify(name), "@")
	if name == "" && from.owner != nil {
		balancer, isOwn := proxyrule.LoadBalancer(from.owner.labels, "")
		if !isOwn {
			return nil, nil, errors.New("its container defines several services, and the router names none")
		}
		return from.owner, balancer, nil
	}
	candidates := slices.DeleteFunc(slices.Clone(c.services), func(s *service) bool {
		isImplicit := s.block != nil && s.block.Name == bare && !s.labels.has("traefik.http.services")
		return provider != "docker" || !isImplicit && !s.labels.has("traefik.http.services."+bare+".loadbalancer")
	})
	if len(candidates) > 1 && slices.Contains(candidates, from.owner) {
		candidates = []*service{from.owner}
	}
	if len(candidates) != 1 {
		return nil, nil, fmt.Errorf("its service %s is not one service of these stacks", name)
	}
	balancer, _ := proxyrule.LoadBalancer(candidates[0].labels, bare)
	return candidates[0], balancer, nil
}

// task returns the service whose tasks run the container, which differs with network_mode: service:NAME.
func (c *converter) task(s *service) *service {
	name, isJoined := strings.CutPrefix(s.last("network_mode"), "service:")
	if s.block != nil { // the first service block stands for the group
		name, isJoined = s.name, true
	}
	for _, other := range c.services {
		if isJoined && other.stack == s.stack && other.name == name {
			return other
		}
	}
	return s
}

// port follows Traefik, which uses the lowest port by default. It returns nil if only the image has ports.
func (s *service) port(backend settings) any {
	if given := backend.get("server.port"); s.block != nil {
		return s.taggedPort(given.value)
	} else if given.raw != "" {
		return number(given.raw)
	}
	var ports []int
	for _, item := range append(s.items("expose"), s.items("ports", "target")...) {
		if port, err := strconv.Atoi(strings.TrimSuffix(item[strings.LastIndex(item, ":")+1:], "/tcp")); err == nil {
			ports = append(ports, port)
		}
	}
	if len(ports) == 0 {
		return nil
	}
	return slices.Min(ports)
}

func number(raw string) any {
	if n, err := strconv.Atoi(raw); err == nil {
		return n
	}
	return raw
}

func (s *service) lacksRoute(m match) bool {
	if s.stack.Stack == nil || s.stack.Stack.Service(s.name) == nil {
		return true
	}
	return !slices.ContainsFunc(s.stack.Stack.Service(s.name).Routes, func(r manifest.Route) bool {
		hasPath := strings.TrimSuffix(r.Path, "/") == strings.TrimSuffix(m.path.value, "/")
		hasPattern := r.PathRegex == m.path.value || r.PathRegex == "^"+regexp.QuoteMeta(m.path.value)
		return r.Host == m.host.value && ((r.PathRegex == "" && hasPath) || (r.PathRegex != "" && hasPattern))
	})
}

func (c *converter) readTarget(r *router) error {
	if r.owner == nil {
		return errors.New("it is defined in a file instead of labels; write the route by hand")
	}
	s, backend, err := c.findBackend(&r.object, r.settings.get("service").value)
	if err != nil {
		r.guards = append(r.guards, r.name) // a service such as noop@internal refuses requests
		return err
	}
	r.target = c.task(s)
	r.route.Port, r.route.Sticky = s.port(backend), backend.has("sticky.cookie")
	if scheme := backend.get("server.scheme").value; scheme == "https" || scheme == "h2c" {
		r.route.Protocol = scheme
	}
	if strings.EqualFold(backend.get("passhostheader").value, "false") {
		r.route.RequestHeaders = map[string]string{"Host": s.name}
	}
	switch obstacle := cmp.Or(r.owner.obstacle, s.obstacle); {
	case obstacle != "":
		return errors.New(obstacle)
	case s.block != nil && r.route.Port == nil:
		return errors.New("its service has no port, or a dynamic one on the host's network; give it a static one")
	case backend.has("server.url"):
		return errors.New("its service leads to a URL, and routes lead only to tasks")
	}
	return c.checkTarget(r)
}

// checkTarget fails if the routes cannot be added to the target's file.
func (c *converter) checkTarget(r *router) error {
	switch {
	case r.target.hasRoutes && slices.ContainsFunc(r.matches, r.target.lacksRoute):
		return fmt.Errorf("service %s has other routes already; add this one by hand", r.target.name)
	case r.target.hasRoutes:
		return nil
	}
	content, err := c.read(r.target.file)
	if err == nil {
		_, err = insert(content, r.target.routesKeys(), []route{{}})
	}
	return err
}
