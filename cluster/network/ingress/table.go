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
}

// Route is a route with its references resolved.
type Route struct {
	manifest.Route
	Service  string            // STACK/NAME
	Pool     string            // key in Table.Pools
	AuthPool string            `json:",omitempty"`
	Users    map[string]string `json:",omitempty"` // bcrypt hashes by name
	VIPs     []netip.Addr      `json:",omitempty"` // of an internal route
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
}

// RouteStats counts the requests of the routes that a service has at one URL.
type RouteStats struct {
	Service, URL       string
	Responses          [5]uint64 // 1xx to 5xx
	Seconds            float64
	Retries, Ejections uint64
}

// Sample counts the tries sent to one version, so that retries do not hide its errors.
type Sample struct {
	Requests uint64
	Errors   uint64
	Seconds  float64
	Latency  map[int]uint64 // by bucket; includes tries that the client gave up on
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
