// Package ingress is the HTTP proxy that serves routes, and the supervisor of its process.
//
// The agent describes everything to serve in a [Table] and passes it to [Supervisor.Apply]. That
// starts gitops-ingress if needed, and sends it the table and the listening sockets over a Unix
// socket. The process has no privileges, reads no files and outlives the agent. At an upgrade, a new
// process takes over the sockets while the old one finishes its connections.
//
// A [Proxy] matches a request to a route, applies the route's access rules, selects the canary or
// the stable version, and forwards the request to the least busy task, with retries.
package ingress

import (
	"math"
	"net/netip"
	"strconv"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Table is the complete configuration of a proxy. It holds private keys and is never stored.
// Processes of adjacent releases exchange it, so its fields must stay compatible.
type Table struct {
	HTTPSPort      uint16
	TrustedProxies []netip.Prefix
	ProxyProtocol  bool
	Routes         []Route
	Pools          map[string]Pool
	Certificates   map[string]string // PEM chain and key by host
	HTTPChallenges map[string]string // key authorization by host
	ALPNChallenges map[string]string // PEM certificate and key by host
	// Lost lists the tasks on unreachable nodes. Their connections are closed, because no answer or reset will come.
	Lost []string `json:",omitempty"`
}

// Route is a route with its references resolved.
type Route struct {
	manifest.Route
	Service  string            // STACK/NAME
	Pool     string            // key in Table.Pools
	AuthPool string            `json:",omitempty"`
	Users    map[string]string `json:",omitempty"` // password hashes by name
	VIPs     []netip.Addr      `json:",omitempty"` // of an internal route

	// Rules are the named access rules, of which only the access settings are read. Filters include those of the rules.
	Rules     []Route `json:",omitempty"`
	IsClosed  bool    `json:",omitempty"` // a named rule is not defined
	ErrorPool string  `json:",omitempty"`
	// Sleep makes requests wait while the service has no task that accepts connections.
	Sleep *manifest.Sleep `json:",omitempty"`
	// Successor is the task for which requests wait during an update, for at most WaitLimit from the first table that names it.
	Successor string        `json:",omitempty"`
	WaitLimit time.Duration `json:",omitempty"`
	// IsServedMeanwhile is set while the stopping task still takes requests. That time does not count.
	IsServedMeanwhile bool `json:",omitempty"`
	// IsLastResort gives the share of a weighted route to the others, because its tasks are unlikely to answer.
	IsLastResort bool `json:",omitempty"`
}

// Levels count the changes of Table that an older process must not ignore.
const (
	rulesLevel  = 1 // the route keys of log format 6, and Sleep
	splitsLevel = 2
	level       = splitsLevel
)

// forLevel returns the table for a process of that level.
func (t *Table) forLevel(supported int) *Table {
	if t != nil && supported < splitsLevel {
		t = t.withoutSplits()
	}
	if t != nil && supported < rulesLevel {
		t = t.withoutExtendedRoutes()
	}
	return t
}

// withoutExtendedRoutes makes the whole host or port of such a route respond with 503, because a remaining route could
// serve the requests without their rules.
func (t *Table) withoutExtendedRoutes() *Table {
	siteOf := func(r *Route) string {
		if r.Internal {
			return r.Service + ":" + strconv.Itoa(int(r.Port))
		}
		return r.Host
	}
	out, closed := *t, map[string]bool{}
	out.Routes = nil
	for i := range t.Routes {
		if r := &t.Routes[i]; r.IsExtended() && !closed[siteOf(r)] {
			closed[siteOf(r)] = true
			stub := manifest.Route{Host: r.Host, Internal: r.Internal, Port: r.Port, TLS: r.TLS}
			out.Routes = append(out.Routes, Route{Route: stub, Service: r.Service, VIPs: r.VIPs})
		}
	}
	for i := range t.Routes {
		if !closed[siteOf(&t.Routes[i])] {
			out.Routes = append(out.Routes, t.Routes[i])
		}
	}
	return &out
}

// Pool holds the tasks behind one or more routes.
type Pool struct {
	Stable, Canary Group
	Weight         int // percentage of requests for the canary
}

// Group holds the ready tasks of one version.
type Group struct {
	Counter  string // key in Stats.Versions; a new key starts at zero
	Backends []Backend
}

// Backend is a port of a task.
type Backend struct {
	Task string
	Addr netip.AddrPort
	H2C  bool
	// ServerName selects TLS. Any certificate is accepted, unless Pin is set.
	ServerName string `json:",omitempty"`
	Pin        string `json:",omitempty"` // from [PinOf]
}

// Kind says what a listener serves.
type Kind string

// The kinds of listeners.
const (
	HTTP     Kind = "http"
	HTTPS    Kind = "https"
	Internal Kind = "internal" // connections that nftables redirects from virtual IPs
)

// Socket identifies a listener by its kind and requested address.
type Socket struct {
	Kind Kind
	Addr string
}

// Stats holds a proxy's counters.
type Stats struct {
	Routes   []RouteStats
	Versions map[string]Sample
	// Idle is the time since the last request ended, for each service that can sleep.
	Idle map[string]time.Duration `json:",omitempty"`
}

// RouteStats counts the requests of the routes that a service has at one URL.
type RouteStats struct {
	Service, URL       string
	Responses          [5]uint64 // 1xx to 5xx
	Unavailable        uint64    // those with status 503
	Seconds            float64
	Retries, Ejections uint64
	// Unanswered counts the responses other than 5xx that broke off, or whose clients gave up waiting for the task.
	Unanswered uint64 `json:",omitempty"`
	// Unproven counts the 5xx and unanswered requests for paths that are not known to have worked.
	Unproven uint64 `json:",omitempty"`
	// FailedPath is the last path that failed although it had worked, and PathFailed the time since its first failure.
	FailedPath string        `json:",omitempty"`
	PathFailed time.Duration `json:",omitempty"`
	// Recoveries counts how often such a path has worked again.
	Recoveries uint64 `json:",omitempty"`

	FailingPages []FailingPage `json:",omitempty"`
}

// FailingPage is a path that has worked, and has since been answered only with errors.
type FailingPage struct {
	ID     uint64 // of this series of errors
	Path   string
	Errors uint64
	// FirstWorked and FirstFailed are the times since its first good answer, and since the first of these errors.
	FirstWorked, FirstFailed time.Duration
}

// Sample counts the tries sent to one version, so that retries do not hide its errors.
type Sample struct {
	Requests uint64
	Errors   uint64
	Seconds  float64
	Latency  map[int]uint64 // by bucket
	// Unanswered is the number of tries that are overdue now. It is not a counter.
	Unanswered uint64
}

// Latency buckets grow by 9%, from 100 µs to 105 s.
const (
	firstBound         = 100 * time.Microsecond
	bucketsPerDoubling = 8
	buckets            = 20*bucketsPerDoubling + 1
)

func bucketOf(d time.Duration) int {
	ratio := float64(max(d, firstBound)) / float64(firstBound)
	return min(int(math.Ceil(math.Log2(ratio)*bucketsPerDoubling)), buckets-1)
}

// AddSince adds the growth from before to now. If the counters were reset meanwhile, it adds now.
func (s *Sample) AddSince(now, before Sample) {
	wasReset := now.Requests < before.Requests || now.Errors < before.Errors
	for bucket, n := range before.Latency {
		wasReset = wasReset || now.Latency[bucket] < n
	}
	if wasReset {
		before = Sample{}
	}
	s.Requests += now.Requests - before.Requests
	s.Errors += now.Errors - before.Errors
	s.Unanswered += now.Unanswered
	s.Seconds += now.Seconds - before.Seconds
	if s.Latency == nil {
		s.Latency = map[int]uint64{}
	}
	for bucket, n := range now.Latency {
		s.Latency[bucket] += n - before.Latency[bucket]
	}
}

// Percentile estimates a latency in seconds. It returns 0 for an empty sample.
func (s *Sample) Percentile(percent float64) float64 {
	var total uint64
	for _, n := range s.Latency {
		total += n
	}
	rank := float64(total) * percent / 100
	for bucket := range buckets {
		n := float64(s.Latency[bucket])
		if n > 0 && rank <= n {
			return firstBound.Seconds() * math.Exp2((float64(bucket-1)+rank/n)/bucketsPerDoubling)
		}
		rank -= n
	}
	return 0
}
