package extension

import (
	"cmp"
	"maps"
	"net/netip"
	"net/textproto"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The limits on the number of routes, and the problems of exceeding them.
const (
	MaxServiceRoutes     = 1000
	MaxStackRoutes       = 20000
	TooManyServiceRoutes = "more than 1000 routes; use a wildcard host or a shorter path"
	TooManyStackRoutes   = "more than 20000 routes; use a wildcard host or a shorter path, or split the stack"
)

const (
	maxRoutePath     = 1024
	maxRouteDuration = 24 * time.Hour
	// defaultMinRequests is the sample size below which a traffic measurement is inconclusive.
	defaultMinRequests = 100
)

var (
	routePath   = regexp.MustCompile(`^(/[\w.~@:+=,-]+)*$`)
	headerToken = regexp.MustCompile(`^[\w.-]+$`)
)

// routeReader converts one route and reports its problems.
type routeReader struct {
	fieldReader
	in  *route
	out manifest.Route
}

// applyRoutes converts the routes of all services, and rejects those that contradict each other.
func (c *Converter) applyRoutes() {
	if !c.checkRouteCount() {
		return
	}
	latest := map[string]*routeReader{} // by match
	certificates := map[string]manifest.RouteTLS{}
	for i := range c.Out.Services {
		s := &c.Out.Services[i]
		info, _ := c.LookupService(s.Name)
		for _, r := range c.routeReaders(s.Name, c.keysOf(s)) {
			r.readMatch(s)
			r.readFrontend()
			r.readPort(s, info.Expose)
			r.readTLS()
			r.readRedirect()
			r.readPathCondition()
			r.readRule()
			r.readRuleNames()
			r.readTraffic()
			r.readWeight()
			if r.in.Weight != nil && r.out.Weight == 0 {
				continue
			}
			match := r.out.Match(s.Name)
			if conflict := r.conflictWith(latest[match]); conflict != "" {
				r.refuse("", "%s %s", r.out.URL(s.Name), conflict)
			} else if other, known := certificates[r.out.Host]; known && other != r.out.TLS {
				r.refuse("", "another route of %s has different TLS settings; make them equal", r.out.Host)
			}
			latest[match] = r
			certificates[r.out.Host] = r.out.TLS
			c.Out.Origins[manifest.RouteField(s.Name, len(s.Routes))] = r.locate(r.path)
			s.Routes = append(s.Routes, r.out)
		}
		c.readSleep(s, c.keysOf(s).ScaleToZero)
	}
	c.readAccessRules()
}

// checkRouteCount refuses the first route beyond a limit, and reports whether there is none.
func (c *Converter) checkRouteCount() bool {
	room := MaxStackRoutes
	for i := range c.Out.Services {
		s := &c.Out.Services[i]
		switch readers := c.routeReaders(s.Name, c.keysOf(s)); {
		case len(readers) > MaxServiceRoutes:
			readers[MaxServiceRoutes].refuse("", "the service has "+TooManyServiceRoutes)
			return false
		case len(readers) > room:
			readers[room].refuse("", "the stack has "+TooManyStackRoutes)
			return false
		default:
			room -= len(readers)
		}
	}
	return true
}

func (c *Converter) routeReaders(service string, x *Service) (readers []*routeReader) {
	locate := func(path []string) manifest.Pos {
		pos, _ := c.Locate(append([]string{"services", service, Key}, path...)...)
		return pos
	}
	appendReader := func(in *route, path ...string) {
		base := fieldReader{c: c, service: service, rule: "route", path: path, locate: locate}
		readers = append(readers, &routeReader{fieldReader: base, in: in})
	}
	if x.Route != nil {
		appendReader(x.Route, "route")
	}
	for i, in := range x.Routes {
		appendReader(cmp.Or(in, &route{}), "routes", strconv.Itoa(i))
	}
	return readers
}

func (r *routeReader) readMatch(s *manifest.Service) {
	in, out := r.in, &r.out
	out.Host, out.Internal = strings.ToLower(strings.TrimSuffix(in.Host, ".")), in.Internal
	out.Path, out.StripPrefix, out.AccessLog = strings.TrimSuffix(in.Path, "/"), in.StripPrefix, in.AccessLog
	out.Order = in.Order
	hasVirtualIP := s.NetworkMode == "" && s.Endpoint != manifest.EndpointDNSRR && !s.FixedAddress()
	isClean := out.Path == "" || path.Clean(out.Path) == out.Path
	switch {
	case s.Job() || s.NetworkMode == "none":
		r.refuse("", "a job or a service without a network cannot receive requests; remove the route")
	case in.Internal && !hasVirtualIP:
		r.refuse("internal", "an internal route needs a virtual IP; remove dnsrr, ipv4_address or network_mode")
	case in.Internal:
		hasPublicKey := in.Host+in.TLS+in.Challenge+in.Certificate+in.BasicAuth != ""
		if hasPublicKey || in.ForwardAuth != nil || len(in.AllowFrom)+len(in.Access) > 0 {
			r.refuse("internal", "an internal route has no host, TLS or access control; "+
				"remove those keys, and restrict clients with x-gitops: allow")
		}
	case !manifest.IsRouteHost(out.Host):
		r.refuse("host", "route host is %q; use a DNS name such as shop.example.org, without scheme or port", in.Host)
	}
	if len(out.Path) > maxRoutePath || !routePath.MatchString(out.Path) || !isClean {
		r.refuse("path", "route path is %q; use a prefix such as /api, without wildcards or escapes", in.Path)
	}
	if len(in.Headers) > 0 {
		out.Headers = map[string]string{}
	}
	for _, name := range slices.Sorted(maps.Keys(in.Headers)) {
		out.Headers[r.header("headers", name)] = string(in.Headers[name])
	}
}

// header validates a header or cookie name and returns its canonical form as a header.
func (r *routeReader) header(key, name string) string {
	if !headerToken.MatchString(name) {
		r.refuse(key, "%s has the name %q; use letters, digits, dots, dashes and underscores", key, name)
	}
	return textproto.CanonicalMIMEHeaderKey(name)
}

func (r *routeReader) readPort(s *manifest.Service, expose []string) {
	r.out.Port = cmp.Or(uint16(r.in.Port), r.out.Port) // readFrontend may have found one
	r.out.H2C = r.in.Protocol == "h2c" || r.in.Protocol == "grpc"
	if r.out.HTTPS = r.in.Protocol == "https"; r.out.HTTPS && r.in.Internal {
		r.refuse("protocol", "an internal route cannot use https; remove protocol, or the route")
	}
	if r.out.Port != 0 || (r.in.Redirect != nil && !r.in.Internal) {
		return
	}
	var ports []uint16
	for _, text := range expose {
		if port, err := strconv.ParseUint(strings.TrimSuffix(text, "/tcp"), 10, 16); err == nil {
			ports = append(ports, uint16(port))
		}
	}
	for _, p := range s.Ports {
		if p.Proto() == "tcp" {
			ports = append(ports, p.Target)
		}
	}
	if len(ports) == 0 {
		ports = []uint16{cmp.Or(s.Main().Readiness, s.Main().Probe, &manifest.Probe{Port: 80}).Port}
		r.out.ImagePort = !r.in.Internal && s.Main().Readiness == nil && s.Main().Probe == nil
	}
	if r.out.Port = slices.Min(ports); r.out.Port != slices.Max(ports) {
		r.refuse("", "the service has several ports; set the route's port, as in port: %d", r.out.Port)
	}
}

func (r *routeReader) readTLS() {
	in, out := r.in, &r.out.TLS
	out.Mode, out.Challenge = strings.TrimPrefix(in.TLS, "auto"), in.Challenge
	switch {
	case in.Certificate != "" && in.TLS != "":
		r.refuse("tls", "the route has both tls and certificate; keep one of them")
	case in.Challenge != "" && out.Mode+in.Certificate != "":
		r.refuse("challenge", "challenge applies only to ACME certificates; remove it")
	case strings.HasPrefix(in.Host, "*") && cmp.Or(in.Challenge, "dns-01") != "dns-01":
		r.refuse("challenge", "a wildcard certificate needs the dns-01 challenge; remove challenge")
	case in.Certificate != "":
		out.Mode, out.Certificate = manifest.TLSCustom, r.secret("certificate", in.Certificate)
		out.Key = out.Certificate
		if in.Key != "" {
			out.Key = r.secret("key", in.Key)
		}
	case in.Key != "":
		r.refuse("key", "key requires certificate; name the secret that holds the certificate")
	}
}

func (r *routeReader) readRedirect() {
	if r.in.Redirect == nil {
		return
	}
	to, status := r.in.Redirect.To, cmp.Or(r.in.Redirect.Status, 308)
	r.out.Redirect = manifest.Redirect{To: to, Status: status, DropsPath: !*cmp.Or(r.in.Redirect.KeepPath, new(true))}
	u, err := url.Parse(to)
	isURL := err == nil && u.Host != "" && slices.Contains([]string{"http", "https"}, u.Scheme)
	isPath := err == nil && u.Host == "" && strings.HasPrefix(to, "/")
	if isValid := isURL || isPath; !isValid || strings.ContainsAny(to, "?#") {
		r.refuse("redirect", "redirect.to is %q; use a URL or path without a query, such as https://example.org", to)
	}
	if status > 303 && status < 307 {
		r.refuse("redirect", "redirect.status is %d; use 301, 302, 303, 307 or 308", status)
	}
}

// ParseClients reads an address or a CIDR.
func ParseClients(text string) (netip.Prefix, bool) {
	if addr, err := netip.ParseAddr(text); err == nil {
		return netip.PrefixFrom(addr, addr.BitLen()), true
	}
	prefix, err := netip.ParsePrefix(text)
	return prefix.Masked(), err == nil
}

func (r *routeReader) readAccess() {
	in, out := r.in, &r.out
	if in.BasicAuth != "" {
		out.BasicAuth = r.secret("basicAuth", in.BasicAuth)
	}
	if in.AllowFrom != nil && len(in.AllowFrom) == 0 {
		r.refuse("allowFrom", "allowFrom is empty; list addresses, or remove it to admit all clients")
	}
	for _, text := range in.AllowFrom {
		prefix, ok := ParseClients(text)
		if !ok {
			r.refuse("allowFrom", "allowFrom has %q; use an address or a CIDR such as 192.0.2.0/24", text)
		}
		out.AllowFrom = append(out.AllowFrom, prefix.String())
	}
	if limit := in.RateLimit; limit != nil {
		if limit.Requests == 0 {
			r.refuse("rateLimit", "rateLimit has no requests; set the number of requests per period")
		}
		per, burst := r.duration("rateLimit.per", cmp.Or(limit.Per, "1s")), cmp.Or(limit.Burst, limit.Requests)
		out.RateLimit = manifest.RateLimit{Requests: limit.Requests, Per: per, Burst: burst}
	}
}

func (r *routeReader) readForwardAuth() {
	in := r.in.ForwardAuth
	if in == nil {
		return
	}
	out := &manifest.ForwardAuth{Service: in.Service, Port: uint16(in.Port), Path: cmp.Or(in.Path, "/")}
	r.checkHelper("forwardAuth", in.Service, in.Port, out.Path)
	for _, name := range in.CopyHeaders {
		out.CopyHeaders = append(out.CopyHeaders, r.header("forwardAuth", name))
	}
	r.out.ForwardAuth = out
}

func (r *routeReader) readTraffic() {
	in, out := r.in, &r.out
	out.Timeout, out.Sticky, out.CanaryCookie = r.duration("timeout", in.Timeout), in.Sticky, in.CanaryCookie
	if in.CanaryHeader != "" {
		out.CanaryHeader = r.header("canaryHeader", in.CanaryHeader)
	}
	if in.CanaryCookie != "" {
		r.header("canaryCookie", in.CanaryCookie)
	}
	if retry, defaults := in.Retry, manifest.DefaultRetry(); retry != nil {
		out.Retry = &manifest.Retry{
			Attempts:      *cmp.Or(retry.Attempts, &defaults.Attempts),
			PerTryTimeout: r.duration("retry.perTryTimeout", retry.PerTryTimeout),
			Budget:        cmp.Or(retry.Budget, defaults.Budget),
			AllMethods:    retry.Methods == "all",
			All5xx:        retry.Status == "5xx",
		}
	}
	if outlier, defaults := in.Outlier, manifest.DefaultOutlier(); outlier != nil {
		out.Outlier = &manifest.Outlier{
			Errors:     *cmp.Or(outlier.Errors, &defaults.Errors),
			Duration:   cmp.Or(r.duration("outlier.duration", outlier.Duration), defaults.Duration),
			MaxPercent: cmp.Or(outlier.MaxPercent, defaults.MaxPercent),
		}
	}
	if in.Limits != nil {
		if out.Limits = manifest.RouteLimits(*in.Limits); out.Limits.Connections == 0 {
			r.refuse("limits", "limits has no connections; set the number of concurrent requests")
		}
	}
}

func (r *routeReader) duration(field, text string) manifest.Duration {
	d, err := time.ParseDuration(text)
	if isValid := err == nil && d >= time.Millisecond && d <= maxRouteDuration; text != "" && !isValid {
		key, _, _ := strings.Cut(field, ".")
		r.refuse(key, "%s is %q; use a duration from 1ms to 24h, such as 5s", field, text)
	}
	return manifest.Duration(d)
}
