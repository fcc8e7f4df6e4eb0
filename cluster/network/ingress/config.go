package ingress

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// config is a compiled Table. It is immutable, but shares counters and connections with its
// predecessor.
type config struct {
	*Table
	hosts    map[string]*site
	internal map[netip.AddrPort]*site

	keyPairs   map[string]*tls.Certificate // by PEM text
	backends   map[Backend]*backend
	versions   map[string]*versionCounters
	counters   map[routeID]*routeCounters // by URL
	states     map[routeID]*routeState    // by match
	activity   map[string]*activity       // by service
	waits      map[string]*time.Duration  // the uptime at which each ends, by successor
	splits     map[routeID]*split
	limiters   map[limiterID]*rateLimiter
	identities map[string][]string // by service, the headers that only forwardAuth may set
	replaced   chan struct{}       // closed when the next table is in force
	retired    []*backend          // may still have requests in progress; only Update uses it
}

type routeID struct{ service, name string }

// limiterID identifies the rate limit of a route or a split. rule is an index into route.rules.
type limiterID struct {
	owner routeID
	rule  int
	limit manifest.RateLimit
}

type route struct {
	*Route
	*routeState
	counters       *routeCounters
	pool, authPool *pool
	allowed        []netip.Prefix
	retry          manifest.Retry
	outlier        manifest.Outlier

	id        routeID
	activity  *activity     // nil unless the service can sleep
	waitEnd   time.Duration // see [config.waits]
	rules     []*route      // the route itself, and then its named rules
	errorPool *pool
	split     *split       // nil without a weight
	rates     *rateLimiter // nil without a limit
	// pattern is PathRegex. loosePattern also ignores case and matches line breaks.
	pattern, loosePattern *regexp.Regexp
}

// routeState is what a route keeps across tables with equal limits.
type routeState struct {
	sequence  atomic.Uint64 // of weighted requests
	retryDebt atomic.Int64
	slots     chan struct{} // one element for each active request; nil without a limit
	pending   atomic.Int64
	logins    sync.Map // user name to the digest of the last valid password
	limits    manifest.RouteLimits
}

// inherit returns next[key], which it first takes from previous or creates.
func inherit[K comparable, V any](next, previous map[K]*V, key K) *V {
	value := cmp.Or(next[key], previous[key])
	if value == nil {
		value = new(V)
	}
	next[key] = value
	return value
}

func compile(t *Table, old *config) (*config, error) {
	c := &config{
		Table:      t,
		hosts:      map[string]*site{},
		internal:   map[netip.AddrPort]*site{},
		keyPairs:   map[string]*tls.Certificate{},
		backends:   map[Backend]*backend{},
		versions:   map[string]*versionCounters{},
		counters:   map[routeID]*routeCounters{},
		states:     map[routeID]*routeState{},
		activity:   map[string]*activity{},
		waits:      map[string]*time.Duration{},
		splits:     map[routeID]*split{},
		limiters:   map[limiterID]*rateLimiter{},
		identities: map[string][]string{},
		replaced:   make(chan struct{}),
	}
	pools, empty := map[string]*pool{}, &pool{stable: &group{}, canary: &group{}}
	for key, p := range t.Pools {
		pools[key] = &pool{stable: c.group(p.Stable, old), canary: c.group(p.Canary, old), weight: uint64(p.Weight)}
	}
	for i := range t.Routes {
		r := c.route(&t.Routes[i], old)
		r.pool, r.errorPool = cmp.Or(pools[r.Pool], empty), cmp.Or(pools[r.ErrorPool], empty)
		for _, rule := range r.rules {
			rule.authPool = cmp.Or(pools[rule.AuthPool], empty)
			c.addIdentities(r.Service, rule.ForwardAuth)
		}
		if err := r.compilePattern(); err != nil {
			return nil, fmt.Errorf("compile the path of a route of %s: %w", r.Service, err)
		}
		if !r.Internal {
			inherit(c.hosts, nil, r.Host).add(r)
		}
		for _, vip := range r.VIPs {
			inherit(c.internal, nil, netip.AddrPortFrom(vip, r.Port)).add(r)
		}
	}
	for _, byHost := range []map[string]string{t.Certificates, t.ALPNChallenges} {
		for host, text := range byHost {
			if c.keyPairs[text] = old.keyPairs[text]; c.keyPairs[text] != nil {
				continue
			}
			pair, err := tls.X509KeyPair([]byte(text), []byte(text))
			if err != nil {
				return nil, fmt.Errorf("load the certificate of %s: %w", host, err)
			}
			c.keyPairs[text] = &pair
		}
	}
	return c, nil
}

// addIdentities records the headers that a service trusts. It verifies credentials itself, so clients may send those.
func (c *config) addIdentities(service string, auth *manifest.ForwardAuth) {
	if auth == nil {
		return
	}
	for _, name := range auth.CopyHeaders {
		isCredential := name == "Authorization" || name == "Cookie"
		if !isCredential && !slices.Contains(c.identities[service], name) {
			c.identities[service] = append(c.identities[service], name)
		}
	}
}

func (c *config) group(g Group, old *config) *group {
	out := &group{counters: inherit(c.versions, old.versions, g.Counter)}
	for _, spec := range g.Backends {
		b := cmp.Or(c.backends[spec], old.backends[spec])
		if b == nil {
			b = newBackend(spec)
		}
		c.backends[spec], out.backends = b, append(out.backends, b)
	}
	return out
}

func (c *config) route(spec *Route, old *config) *route {
	_, name, _ := strings.Cut(spec.Service, "/")
	id := routeID{spec.Service, spec.Match(name)}
	r := c.rule(id, spec, old)
	r.counters = inherit(c.counters, old.counters, routeID{spec.Service, spec.URL(name)})
	r.retry = *cmp.Or(spec.Retry, new(manifest.DefaultRetry()))
	r.outlier = *cmp.Or(spec.Outlier, new(manifest.DefaultOutlier()))
	r.id = id
	if spec.Sleep != nil {
		r.activity = inherit(c.activity, old.activity, spec.Service)
	}
	if spec.IsServedMeanwhile {
		r.waitEnd = never
	} else if spec.Successor != "" {
		c.waits[spec.Successor] = cmp.Or(c.waits[spec.Successor], old.waits[spec.Successor], new(uptime()+spec.WaitLimit))
		r.waitEnd = *c.waits[spec.Successor]
	}
	r.rules = []*route{r}
	for i := range spec.Rules {
		r.rules = append(r.rules, c.rule(routeID{id.service, fmt.Sprint(id.name, " rule ", i)}, &spec.Rules[i], old))
	}
	owner := id
	if spec.Weight > 0 {
		owner = spec.splitID()
		c.joinSplit(r, old)
	}
	for i, rule := range r.rules {
		key := limiterID{owner, i, rule.RateLimit}
		rule.rates = cmp.Or(c.limiters[key], old.limiters[key], newRateLimiter(rule.RateLimit))
		c.limiters[key] = rule.rates
	}
	return r
}

// rule compiles the access settings of a route or of one of its named rules.
func (c *config) rule(id routeID, spec *Route, old *config) *route {
	r := &route{Route: spec, routeState: old.states[id]}
	if r.routeState == nil || r.limits != spec.Limits {
		r.routeState = &routeState{limits: spec.Limits}
		if spec.Limits.Connections > 0 {
			r.slots = make(chan struct{}, spec.Limits.Connections)
		}
	}
	c.states[id] = r.routeState
	for _, text := range spec.AllowFrom {
		prefix, _ := netip.ParsePrefix(text) // an invalid prefix contains no address
		r.allowed = append(r.allowed, prefix)
	}
	return r
}

const acmeProtocol = "acme-tls/1"

// certificate selects a stored certificate. A handshake never causes one to be ordered.
func (c *config) certificate(hello *tls.ClientHelloInfo) *tls.Certificate {
	host := strings.ToLower(hello.ServerName)
	if slices.Contains(hello.SupportedProtos, acmeProtocol) {
		return c.keyPairs[c.ALPNChallenges[host]]
	}
	// A proxy in front may send the HTTP-01 challenge over HTTPS. Until the host has a certificate, the self-signed one of
	// the pending order lets that request through.
	return c.keyPairs[cmp.Or(c.Certificates[host], c.Certificates[wildcardOf(host)], c.ALPNChallenges[host])]
}
