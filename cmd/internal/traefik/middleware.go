package traefik

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

const maxChainDepth = 10

// accessRule is a converted middleware.
type accessRule struct {
	name string
	hint string         // for a rule that the user has to define
	body map[string]any // nil for such a rule
	home *stack         // that must define it; nil means the first that uses it
	from *object
}

var notInRuleName = regexp.MustCompile(`^[^A-Za-z0-9]|[^\w.-]`)

func ruleName(name string) string { return notInRuleName.ReplaceAllString(name, "x") }

// addMiddlewares adds the middlewares that an object names. It reads all of them, so that r.guards is complete.
func (c *converter) addMiddlewares(r *router, from *object, names []string, depth int) (first error) {
	for _, name := range names {
		if err := c.addMiddleware(r, from.qualify(name), depth); err != nil {
			r.guards = append(r.guards, name)
			first = cmp.Or(first, fmt.Errorf("middleware %s: %w", name, err))
		}
	}
	return first
}

func (c *converter) addMiddleware(r *router, id string, depth int) error {
	name, provider, _ := strings.Cut(id, "@")
	if provider != "docker" && c.middlewares[name+"@docker"] != nil {
		name += "-" + provider
	}
	m := c.middlewares[id]
	if m == nil {
		r.addRule(&accessRule{name: ruleName(name), hint: "the middleware " + id + " is not in the checkout"}, true)
		return nil
	}
	kinds := m.settings.sections()
	if m.conflict || len(kinds) == 0 || depth > maxChainDepth || slices.ContainsFunc(kinds, func(kind string) bool {
		return !strings.EqualFold(kind, kinds[0])
	}) {
		return errors.New("it has several definitions, or refers to itself")
	}
	kind, options := strings.ToLower(kinds[0]), m.settings.below(kinds[0])
	if err := checkOptions(kind, options); err != nil {
		return err
	}
	switch kind {
	case "chain":
		return c.addMiddlewares(r, m, splitList(options.get("middlewares").value), depth+1)
	case "redirectscheme":
		r.onlyRedirect = r.tls == manifest.TLSOff
		return nil
	case "stripprefix":
		if len(r.strip) > 0 {
			return errors.New("routes remove only one prefix")
		}
		r.strip = splitList(options.get("prefixes").value)
		return nil
	case "retry": // routes retry by default
		return nil
	case "forwardauth":
		if len(r.strip) > 0 {
			return errors.New("it follows stripPrefix, but would see the whole path on a route")
		}
	}
	if options.get("sslredirect").isTrue() {
		r.onlyRedirect = r.tls == manifest.TLSOff
	}
	rule := &accessRule{name: ruleName(name), body: map[string]any{}, from: m}
	err := c.fillRule(rule, kind, options)
	if err == nil {
		r.addRule(rule, !slices.Contains([]string{"headers", "compress", "errors"}, kind))
	}
	return err
}

// knownOptions lists, by kind of middleware, the options that are converted or that restrict nothing.
var knownOptions = map[string]string{
	"basicauth":      "users usersfile realm removeheader",
	"chain":          "middlewares",
	"compress":       "excludedcontenttypes includedcontenttypes minresponsebodybytes defaultencoding encodings",
	"errors":         "status service query",
	"forwardauth":    "address authresponseheaders trustforwardheader maxresponsebodysize",
	"ipallowlist":    "sourcerange rejectstatuscode",
	"ipwhitelist":    "sourcerange",
	"ratelimit":      "average period burst",
	"redirectscheme": "scheme permanent port",
	"retry":          "attempts initialinterval",
	"stripprefix":    "prefixes forceslash",
	"headers": "customrequestheaders customresponseheaders stsseconds stsincludesubdomains stspreload forcestsheader " +
		"framedeny customframeoptionsvalue contenttypenosniff browserxssfilter custombrowserxssvalue contentsecuritypolicy " +
		"contentsecuritypolicyreportonly referrerpolicy permissionspolicy featurepolicy sslredirect sslhost " +
		"sslproxyheaders hostsproxyheaders",
}

func checkOptions(kind string, options settings) error {
	if knownOptions[kind] == "" {
		return fmt.Errorf("routes have no equivalent of %s", kind)
	}
	for _, option := range options.sections() {
		if !slices.Contains(strings.Fields(knownOptions[kind]), strings.ToLower(option)) {
			return fmt.Errorf("routes have no equivalent of %s.%s", kind, option)
		}
	}
	if kind == "redirectscheme" && options.get("scheme").value != "https" {
		return errors.New("routes redirect only to https")
	}
	return nil
}

func (c *converter) fillRule(rule *accessRule, kind string, options settings) error {
	owner := rule.from.owner
	hasVariable := false
	for _, value := range options {
		hasVariable = hasVariable || value.hasVariable()
	}
	// The stack of Traefik is about to be removed, but only there do its variables have their values.
	if owner != nil && (!owner.isTraefik() || (hasVariable && kind != "basicauth")) {
		rule.home = owner.stack
	}
	switch kind {
	case "basicauth":
		rule.body["basicAuth"] = rule.name + "-users"
	case "compress":
		rule.body["compress"] = true
	case "headers":
		fillHeaders(rule.body, options)
	case "ipallowlist", "ipwhitelist":
		ranges := options.get("sourcerange")
		if ranges.raw == "" || len(splitList(ranges.raw)) != len(splitList(ranges.value)) {
			return errors.New("its sourceRange is empty, or a variable holds several ranges; write them out")
		}
		rule.body["allowFrom"] = splitList(ranges.raw)
	case "ratelimit":
		if hasVariable {
			return errors.New("its limits depend on a variable; write them out")
		}
		period := cmp.Or(options.get("period").value, "1s")
		if _, err := time.ParseDuration(period); err != nil {
			period += "s"
		}
		if average := options.get("average").raw; cmp.Or(average, "0") != "0" {
			burst := number(cmp.Or(options.get("burst").raw, "1"))
			rule.body["rateLimit"] = map[string]any{"requests": number(average), "per": period, "burst": burst}
		}
	case "forwardauth":
		return c.fillForwardAuth(rule, options)
	case "errors":
		return c.fillErrorPages(rule, options)
	}
	return nil
}

func fillHeaders(body map[string]any, options settings) {
	request, response := map[string]string{}, map[string]string{}
	for _, h := range [][3]string{ // option, header, and value if the option is a switch
		{"framedeny", "X-Frame-Options", "DENY"},
		{"customframeoptionsvalue", "X-Frame-Options"},
		{"contenttypenosniff", "X-Content-Type-Options", "nosniff"},
		{"browserxssfilter", "X-Xss-Protection", "1; mode=block"},
		{"custombrowserxssvalue", "X-Xss-Protection"},
		{"contentsecuritypolicy", "Content-Security-Policy"},
		{"contentsecuritypolicyreportonly", "Content-Security-Policy-Report-Only"},
		{"referrerpolicy", "Referrer-Policy"},
		{"permissionspolicy", "Permissions-Policy"},
		{"featurepolicy", "Feature-Policy"},
	} {
		if value := options.get(h[0]); value.isTrue() || (h[2] == "" && value.raw != "") {
			response[h[1]] = cmp.Or(h[2], strings.Join(strings.Fields(value.raw), " "))
		}
	}
	if seconds := options.get("stsseconds").raw; cmp.Or(seconds, "0") != "0" {
		value := "max-age=" + seconds
		if options.get("stsincludesubdomains").isTrue() {
			value += "; includeSubDomains"
		}
		if options.get("stspreload").isTrue() {
			value += "; preload"
		}
		response["Strict-Transport-Security"] = value
	}
	for name, value := range options.below("customrequestheaders") {
		if !strings.EqualFold(name, "Connection") && !strings.EqualFold(name, "Upgrade") { // WebSockets need no help
			request[name] = value.raw
		}
	}
	for name, value := range options.below("customresponseheaders") {
		response[name] = value.raw
	}
	for key, headers := range map[string]map[string]string{"requestHeaders": request, "responseHeaders": response} {
		if len(headers) > 0 {
			body[key] = headers
		}
	}
}

func (c *converter) fillForwardAuth(rule *accessRule, options settings) error {
	address := options.get("address")
	u, err := url.Parse(address.value)
	if err != nil || u.Scheme != "http" || u.User != nil {
		return errors.New("its address is not http://SERVICE:PORT/PATH")
	}
	candidates := slices.DeleteFunc(slices.Clone(c.services), func(s *service) bool {
		return !slices.Contains([]string{s.name, s.last("container_name"), s.stack.Name + "_" + s.name}, u.Hostname())
	})
	if len(candidates) != 1 {
		return fmt.Errorf("its host %s is not one service of these stacks", u.Hostname())
	}
	s := c.task(candidates[0])
	_, path, _ := strings.Cut(strings.TrimPrefix(address.raw, "http://"), "/")
	if address.hasVariable() && (rule.from.owner.stack != s.stack || !strings.HasPrefix(address.raw, "http://")) {
		return errors.New("its address depends on a variable; write it out")
	}
	auth := map[string]any{"service": s.name, "port": number(cmp.Or(u.Port(), "80")), "path": "/" + path}
	if headers := splitList(options.get("authresponseheaders").value); len(headers) > 0 {
		auth["copyHeaders"] = headers
	}
	rule.home, rule.body["forwardAuth"] = s.stack, auth
	return nil
}

func (c *converter) fillErrorPages(rule *accessRule, options settings) error {
	s, backend, err := c.findBackend(rule.from, options.get("service").value)
	if err != nil {
		return err
	}
	path := cmp.Or(options.get("query").raw, "/")
	if _, isKnown := s.port(backend).(int); !isKnown || strings.Contains(path, "{url}") || path[0] != '/' {
		return errors.New("its service needs a port without variables, and its query must be a path without {url}")
	}
	rule.home, rule.body["errorPages"] = s.stack, map[string]any{
		"service": c.task(s).name, "port": s.port(backend), "path": path, "status": splitList(options.get("status").value),
	}
	return nil
}
