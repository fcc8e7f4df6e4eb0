package ingress

import (
	"crypto/sha256"
	"encoding/hex"
	"math"
	"math/bits"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	dialTimeout        = 2 * time.Second // allows one lost SYN
	backendIdleTimeout = 55 * time.Second
	// briefIdleTimeout is shorter than the keep-alive time of common servers, such as gunicorn's 2 seconds.
	briefIdleTimeout  = time.Second
	continueTimeout   = time.Second // for a task that does not answer "Expect: 100-continue"
	maxIdlePerBackend = 256
	// never is an uptime at which all ejections have ended.
	never = time.Duration(math.MaxInt64)
)

// backend is a task with its connections and load.
type backend struct {
	task, host string
	session    string // value of the sticky cookie, equal on all nodes
	transport  *http.Transport
	brief      *http.Transport // see transportFor
	conns      connSet

	active       atomic.Int64
	errors       atomic.Int64 // consecutive
	ejectedUntil atomic.Int64 // uptime
	retired      atomic.Bool
	hasAccepted  atomic.Bool // a connection; only routes whose requests wait check it
}

func newBackend(spec Backend) *backend {
	sum := sha256.Sum256([]byte(spec.Task))
	b := &backend{task: spec.Task, host: spec.Addr.String(), session: hex.EncodeToString(sum[:8])}
	transport := &http.Transport{
		DialContext:            b.conns.dial,
		ExpectContinueTimeout:  continueTimeout,
		DisableCompression:     true,
		MaxIdleConnsPerHost:    maxIdlePerBackend,
		IdleConnTimeout:        backendIdleTimeout,
		MaxResponseHeaderBytes: http.DefaultMaxHeaderBytes,
		Protocols:              new(http.Protocols),
	}
	if spec.ServerName != "" {
		transport.DialContext = b.conns.dialTLS(spec.ServerName, spec.Pin)
	}
	transport.Protocols.SetHTTP1(!spec.H2C)
	transport.Protocols.SetUnencryptedHTTP2(spec.H2C)
	b.transport, b.brief = transport, transport
	if !spec.H2C { // HTTP/2 announces a close
		b.brief = transport.Clone()
		b.brief.IdleConnTimeout = briefIdleTimeout
	}
	return b
}

// transportFor keeps a request that net/http cannot repeat away from connections that the task may be closing as idle.
func (b *backend) transportFor(req *http.Request) *http.Transport {
	if req.Body == nil && (req.Method == http.MethodGet || req.Method == http.MethodHead) {
		return b.transport
	}
	return b.brief
}

func (b *backend) closeIdle() {
	b.transport.CloseIdleConnections()
	b.brief.CloseIdleConnections()
}

// retire closes connections as they become idle. A stopping task waits for that.
func (b *backend) retire() {
	b.retired.Store(true)
	b.closeIdle()
}

func (b *backend) release() {
	b.active.Add(-1)
	if b.retired.Load() {
		b.closeIdle()
	}
}

func (b *backend) isEjected(now time.Duration) bool { return int64(now) < b.ejectedUntil.Load() }

type pool struct {
	stable, canary *group
	weight         uint64
}

func (p *pool) hasTasks() bool { return len(p.stable.backends)+len(p.canary.backends) > 0 }

type group struct {
	backends []*backend
	counters *versionCounters
	turn     atomic.Uint64
	ejecting sync.Mutex
}

// pick returns the backend with the fewest active requests, or nil if the group is empty. It uses
// ejected backends, and then those already tried, only if there is no other.
func (g *group) pick(tried []*backend, now time.Duration) (best *backend) {
	const ejectedPenalty, triedPenalty = 1 << 40, 1 << 41
	least, first := int64(math.MaxInt64), g.turn.Add(1)
	for i := 0; i < len(g.backends) && least > 0; i++ {
		b := g.backends[(first+uint64(i))%uint64(len(g.backends))]
		load := b.active.Load()
		if b.isEjected(now) {
			load += ejectedPenalty
		}
		if slices.Contains(tried, b) {
			load += triedPenalty
		}
		if load < least {
			best, least = b, load
		}
	}
	return best
}

// recordError counts a consecutive error, and reports whether that ejects the backend.
func (g *group) recordError(b *backend, policy manifest.Outlier, now time.Duration) bool {
	if policy.Errors == 0 || b.errors.Add(1) < int64(policy.Errors) {
		return false
	}
	g.ejecting.Lock()
	defer g.ejecting.Unlock()
	ejected := 1
	for _, other := range g.backends {
		if other.isEjected(now) {
			ejected++
		}
	}
	if b.isEjected(now) || 100*ejected > policy.MaxPercent*len(g.backends) {
		return false
	}
	b.errors.Store(0)
	b.ejectedUntil.Store(int64(now + policy.Duration.Std()))
	return true
}

// nextTurn spreads requests evenly over the numbers below total. Multiples of the golden ratio hit a
// share within a few requests and, unlike every n-th request, have no period that traffic could share.
func nextTurn(sequence *atomic.Uint64, total uint64) uint64 {
	const goldenRatio = 0x9e3779b97f4a7c15 // its fraction, times 2^64
	turn, _ := bits.Mul64(sequence.Add(1)*goldenRatio, total)
	return turn
}

func (r *route) isCanaryTurn() bool { return nextTurn(&r.sequence, 100) < r.pool.weight }

// requestedGroup returns the only version that may serve the request, or nil if both may.
func (x *exchange) requestedGroup() *group {
	p := x.route.pool
	if len(p.canary.backends) == 0 {
		return p.stable
	}
	choice := x.in.Header.Get(x.route.CanaryHeader)
	if cookie, err := x.in.Cookie(x.route.CanaryCookie); err == nil && choice == "" {
		choice = cookie.Value
	}
	switch {
	case choice == "always" || len(p.stable.backends) == 0:
		return p.canary
	case choice == "never":
		return p.stable
	}
	return nil
}

// selectBackend returns the task for the next try, or a nil backend.
func (x *exchange) selectBackend(tried []*backend) (*group, *backend) {
	p, g := x.route.pool, x.requestedGroup()
	if session := x.session(); session != "" && len(tried) == 0 {
		isSession := func(b *backend) bool { return b.session == session && !b.isEjected(x.start) }
		for _, version := range []*group{p.stable, p.canary} {
			if i := slices.IndexFunc(version.backends, isSession); i >= 0 && (g == nil || g == version) {
				return version, version.backends[i]
			}
		}
	}
	switch {
	case g != nil:
	case len(tried) == 0 && x.route.isCanaryTurn():
		g = p.canary
	default: // retries go to the stable version
		g = p.stable
	}
	picked := g.pick(tried, x.start)
	return g, picked
}

func (r *route) sessionCookie() string { return "gitopsd." + strings.ReplaceAll(r.Service, "/", ".") }

func (x *exchange) session() string {
	if !x.route.Sticky {
		return ""
	}
	if cookie, err := x.in.Cookie(x.route.sessionCookie()); err == nil {
		return cookie.Value
	}
	return ""
}

// setSession pins the client to the task that responded.
func (x *exchange) setSession() {
	if !x.route.Sticky || x.session() == x.try.backend.session {
		return
	}
	cookie := http.Cookie{
		Name:     x.route.sessionCookie(),
		Value:    x.try.backend.session,
		Path:     "/",
		HttpOnly: true,
		Secure:   x.scheme == "https",
		SameSite: http.SameSiteLaxMode,
	}
	x.try.response.Header.Add("Set-Cookie", cookie.String())
}
