package extension

import (
	"cmp"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	maxAccessRules  = 100 // of a stack
	maxRulesOfRoute = 20
	maxSetHeaders   = 50 // in each direction
	maxHeaderValue  = 8 << 10
)

var (
	ruleName = regexp.MustCompile(`^[A-Za-z0-9][\w.-]{0,127}$`)
	// framingHeaders belong to a connection. Setting one would corrupt messages.
	framingHeaders = strings.Fields("Connection Content-Length Keep-Alive Te Trailer Transfer-Encoding Upgrade")
)

// readAccessRules converts the stack's named access rules.
func (c *Converter) readAccessRules() {
	locate := func(path []string) manifest.Pos {
		pos, _ := c.Locate(append([]string{Key}, path...)...)
		return pos
	}
	for i, name := range slices.Sorted(maps.Keys(c.defaults.AccessRules)) {
		r := routeReader{
			fieldReader: fieldReader{c: c, rule: "route", path: []string{"accessRules", name}, locate: locate},
			in:          &route{AccessRule: *cmp.Or(c.defaults.AccessRules[name], &AccessRule{})},
		}
		switch {
		case i == maxAccessRules:
			r.refuse("", "the stack has more than %d access rules; move some to another stack", maxAccessRules)
			return
		case !ruleName.MatchString(name):
			r.refuse("", "access rule %q has an invalid name; use letters, digits, dots, dashes and underscores", name)
		case c.defaults.AccessRules[name] == nil:
			r.refuse("", "access rule %s is empty; add a key, or write {} to admit every request", name)
		}
		r.readRule()
		if i == 0 {
			c.Out.AccessRules = map[string]manifest.AccessRule{}
		}
		c.Out.AccessRules[name], c.Out.Origins["accessRules."+name] = r.out.OwnRule(), locate(r.path)
	}
}

// readRule reads the keys that a route and a named rule have in common.
func (r *routeReader) readRule() {
	r.readAccess()
	r.readForwardAuth()
	filters := manifest.Filters{
		RequestHeaders:  r.headersToSet("requestHeaders", r.in.RequestHeaders),
		ResponseHeaders: r.headersToSet("responseHeaders", r.in.ResponseHeaders),
		Compress:        r.in.Compress,
		ErrorPages:      r.errorPages(),

		AddRequestHeaders:  r.headersToSet("addRequestHeaders", r.in.AddRequestHeaders),
		AddResponseHeaders: r.headersToSet("addResponseHeaders", r.in.AddResponseHeaders),
	}
	if _, addsHost := filters.AddRequestHeaders["Host"]; addsHost {
		r.refuse("addRequestHeaders", "a request has only one Host header; set it instead of adding it")
	}
	setsHeaders := len(filters.RequestHeaders)+len(filters.ResponseHeaders) > 0
	addsHeaders := len(filters.AddRequestHeaders)+len(filters.AddResponseHeaders) > 0
	if filters.Compress || filters.ErrorPages != nil || setsHeaders || addsHeaders {
		r.out.Filters = &filters
	}
}

func (r *routeReader) readRuleNames() {
	if n := len(r.in.Access); r.in.Access != nil && (n == 0 || n > maxRulesOfRoute) {
		r.refuse("access", "access has %d names; list 1 to %d access rules, or remove it", n, maxRulesOfRoute)
	}
	for _, name := range r.in.Access {
		if !ruleName.MatchString(name) {
			r.refuse("access", "access has %q; use the name of a rule under the top-level x-gitops: accessRules", name)
		}
		if !slices.Contains(r.out.Access, name) {
			r.out.Access = append(r.out.Access, name)
		}
	}
}

func (r *routeReader) readPathCondition() {
	in, out := r.in, &r.out
	out.Exact, out.PathRegex = in.Exact, in.PathRegex
	if in.Exact {
		out.Path = cmp.Or(in.Path, "/")
	}
	_, err := regexp.Compile(in.PathRegex[:min(len(in.PathRegex), maxRoutePath)])
	switch {
	case in.PathRegex == "":
	case in.Path != "" || in.Exact || in.StripPrefix:
		r.refuse("pathRegex", "pathRegex excludes path, exact and stripPrefix; remove them")
	case len(in.PathRegex) > maxRoutePath:
		r.refuse("pathRegex", "pathRegex is longer than %d bytes; split it into several routes", maxRoutePath)
	case err != nil:
		r.refuse("pathRegex", "pathRegex is invalid (%v); use RE2 syntax, such as ^/api/v[0-9]+/", err)
	}
}

func (r *routeReader) headersToSet(key string, in map[string]yamlfile.Scalar) map[string]string {
	if len(in) == 0 {
		return nil
	}
	if len(in) > maxSetHeaders {
		r.refuse(key, "%s has more than %d headers; remove some", key, maxSetHeaders)
	}
	out := map[string]string{}
	for _, given := range slices.Sorted(maps.Keys(in)) {
		name, value := r.header(key, given), string(in[given])
		out[name] = value
		switch {
		case slices.Contains(framingHeaders, name):
			r.refuse(key, "%s cannot set %s, which the proxy manages; remove it", key, name)
		case len(value) > maxHeaderValue || strings.ContainsFunc(value, unicode.IsControl):
			r.refuse(key, "the value of %s is invalid; use one line of at most %d bytes", name, maxHeaderValue)
		}
	}
	return out
}

func (r *routeReader) errorPages() *manifest.ErrorPages {
	in := r.in.ErrorPages
	if in == nil {
		return nil
	}
	out := &manifest.ErrorPages{Service: in.Service, Port: uint16(in.Port), Path: cmp.Or(in.Path, "/{status}.html")}
	r.checkHelper("errorPages", in.Service, in.Port, out.Path)
	for _, text := range in.Status {
		from, to, _ := strings.Cut(string(text), "-")
		first, _ := strconv.Atoi(from) // 0 is out of range
		last, _ := strconv.Atoi(cmp.Or(to, from))
		if first < 400 || last < first || last > 599 {
			r.refuse("errorPages", "errorPages.status has %q; use codes from 400 to 599, such as 404 or 500-599", text)
		}
		out.Status = append(out.Status, manifest.StatusRange{First: first, Last: last})
	}
	if len(out.Status) == 0 {
		out.Status = []manifest.StatusRange{{First: 500, Last: 599}}
	}
	return out
}

// checkHelper validates the address of a service that the proxy calls for a route.
func (r *routeReader) checkHelper(key, service string, port int, path string) {
	_, err := url.ParseRequestURI(path)
	switch isOwn := r.c.Out.Service(service) != nil; {
	case !isOwn && r.service == "":
		r.refuse(key, "%s.service is %q; define the rule in the stack of that service", key, service)
	case !isOwn && strings.Count(service, "/") != 1:
		r.refuse(key, "%s.service is %q; use a service of this stack or STACK/SERVICE", key, service)
	case port == 0:
		r.refuse(key, "%s has no port; set the port that %s listens on", key, service)
	case err != nil || path[0] != '/' || len(path) > maxRoutePath:
		r.refuse(key, "%s.path is %q; use a path such as /verify", key, path)
	}
}

// readSleep converts scaleToZero. The service's routes are already converted.
func (c *Converter) readSleep(s *manifest.Service, in *scaleToZero) {
	if in == nil {
		return
	}
	r := routeReader{fieldReader: c.newFieldReader(s.Name, "autoscale", "services", s.Name, Key, "scaleToZero")}
	s.Sleep = &manifest.Sleep{
		Idle:        r.duration("idle", cmp.Or(in.Idle, "15m")),
		WakeTimeout: r.duration("wakeTimeout", cmp.Or(in.WakeTimeout, "1m")),
		Queue:       cmp.Or(in.Queue, 100),
	}
	isPublic := func(route manifest.Route) bool { return !route.Internal && route.Redirect.To == "" }
	switch {
	case !slices.ContainsFunc(s.Routes, isPublic):
		r.refuse("", "only a request through the ingress wakes the service; add a route with a host")
	case slices.ContainsFunc(s.Routes, func(route manifest.Route) bool { return route.Internal }):
		r.refuse("", "an internal route does not wake the service; remove it or scaleToZero")
	case s.Mode != manifest.Replicated || (s.Stateful && (s.Replicas > 1 || s.Autoscale != nil)):
		r.refuse("", "a global service, or a stateful one with several replicas, cannot scale to zero; remove scaleToZero")
	case len(s.Ports) > 0:
		c.Notice(s.Name, "ports", "connections to published ports neither wake the service nor keep it awake")
	}
}
