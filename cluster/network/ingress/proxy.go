package ingress

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httputil"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	headerTimeout  = 10 * time.Second // also bounds the TLS handshake
	overdueAfter   = 5 * time.Second  // without a response header, for the analysis of a canary
	stallTimeout   = time.Minute      // without progress in a request or response body
	idleTimeout    = 3 * time.Minute
	maxHeaderBytes = 64 << 10
	maxConnections = 1 << 16

	challengePath = "/.well-known/acme-challenge/"
	// statusClientGone is nginx's code for a request that the client abandoned.
	statusClientGone = 499
)

// quiet drops net/http's messages, which any client could use to fill the disk.
var quiet = log.New(io.Discard, "", 0)

// Proxy serves the routes of a [Table]. It is safe for concurrent use.
type Proxy struct {
	config      atomic.Pointer[config]
	server      *http.Server
	accessLog   io.Writer
	hashing     chan struct{} // bounds the CPUs that password checks may use
	stall       time.Duration
	overdue     time.Duration
	connections atomic.Int64
	draining    atomic.Bool
	waiting     *waitingRoom
	untrusted   atomic.Pointer[sighting]
}

// NewProxy returns a proxy without routes. It writes each access log line with one concurrent call.
func NewProxy(accessLog io.Writer) *Proxy {
	p := &Proxy{accessLog: accessLog, hashing: make(chan struct{}, max(1, runtime.NumCPU()/2)), stall: stallTimeout}
	p.overdue, p.waiting = overdueAfter, new(waitingRoom)
	p.config.Store(&config{Table: &Table{}, replaced: make(chan struct{})})
	p.server = &http.Server{
		Handler:           http.HandlerFunc(p.handle),
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeaderBytes,
		ConnContext:       withConn,
		ErrorLog:          quiet,
		Protocols:         new(http.Protocols),
	}
	p.server.Protocols.SetHTTP1(true)
	p.server.Protocols.SetHTTP2(true)
	p.server.Protocols.SetUnencryptedHTTP2(true)
	return p
}

// Update replaces the table, which must not change afterwards. Requests in progress finish with the
// old one. After an error, the old table stays in force. Calls must not overlap.
func (p *Proxy) Update(t *Table) error {
	old := p.config.Load()
	next, err := compile(t, old)
	if err != nil {
		return err
	}
	p.config.Store(next)
	close(old.replaced)
	retired := slices.Clone(old.retired)
	for spec, b := range old.backends {
		if next.backends[spec] == nil {
			b.retire()
			retired = append(retired, b)
		}
	}
	next.retired = slices.DeleteFunc(retired, func(b *backend) bool {
		if slices.Contains(t.Lost, b.task) {
			b.conns.closeAll()
		}
		return b.active.Load() == 0
	})
	return nil
}

func (p *Proxy) handle(w http.ResponseWriter, r *http.Request) {
	x := newExchange(p, w, r)
	defer x.finish()
	x.identifyClient()
	if x.answerChallenge() || !x.selectRoute() || !x.passes((*exchange).admitClient) {
		return
	}
	needsTLS := !x.route.Internal && x.route.TLS.Mode != manifest.TLSOff
	if needsTLS && x.claimsHTTPS {
		x.admitUntrustedProxy()
	}
	switch {
	case needsTLS && x.scheme != "https":
		x.redirectToHTTPS()
	case !x.passes((*exchange).checkPassword) || !x.passes((*exchange).checkForwardAuth):
	case x.route.Redirect.To != "":
		x.redirect()
	default:
		x.forward()
	}
}

func (x *exchange) answerChallenge() bool {
	token, isChallenge := strings.CutPrefix(x.in.URL.Path, challengePath)
	if !isChallenge || !strings.HasPrefix(x.config.HTTPChallenges[x.host], token+".") {
		return false
	}
	x.Header().Set("Content-Type", "text/plain")
	_, _ = io.WriteString(x, x.config.HTTPChallenges[x.host]) // the CA reports a failure
	return true
}

// selectRoute sets x.route, or responds with an error and returns false.
func (x *exchange) selectRoute() bool {
	path := x.in.URL.Path
	x.in.URL.RawPath = escapeInvalid(x.in.URL.RawPath)
	match := x.match(path)
	// A path such as //admin or /ADMIN must not avoid the access rules of /admin.
	lenient, ok := lenientPath(path)
	isAmbiguous := !ok || (lenient != path && x.match(lenient) != match) || x.resemblesGuarded(lenient, match)
	switch {
	case isAmbiguous || !strings.HasPrefix(path, "/"):
		return x.reject(http.StatusBadRequest, "the request path is ambiguous")
	case match == nil:
		return x.reject(http.StatusNotFound, "no route matches the request")
	}
	x.route = match
	if match.split != nil {
		x.route = match.split.choose(x.in)
	}
	return true
}

func (x *exchange) match(path string) *route {
	if x.site != nil {
		return x.site.match(path, x.in.Header)
	}
	if r := x.config.hosts[x.host].match(path, x.in.Header); r != nil {
		return r
	}
	return x.config.hosts[wildcardOf(x.host)].match(path, x.in.Header)
}

// resemblesGuarded reports whether a server that ignores case would read the path as that of a more specific route
// with access rules.
func (x *exchange) resemblesGuarded(path string, match *route) bool {
	switch {
	case match == nil:
		return false
	case x.site != nil:
		return x.site.guards(path, x.in.Header, match)
	case x.config.hosts[x.host].guards(path, x.in.Header, match):
		return true
	}
	return match.Host != x.host && x.config.hosts[match.Host].guards(path, x.in.Header, match)
}

func (x *exchange) redirectToHTTPS() {
	host := x.host
	// A client that used the default port reached the proxy through a port mapping, if any.
	if port := x.config.HTTPSPort; port != 443 && strings.Contains(x.in.Host, ":") {
		host += ":" + strconv.Itoa(int(port))
	}
	http.Redirect(x, x.in, "https://"+host+x.in.URL.RequestURI(), http.StatusPermanentRedirect)
}

func (x *exchange) redirect() {
	to := x.route.Redirect.To
	if rest := trimEscaped(x.in.URL.EscapedPath(), len(x.route.Path)); rest != "" && !x.route.Redirect.DropsPath {
		to = strings.TrimSuffix(to, "/") + "/" + strings.TrimLeft(rest, "/") // never //host
	}
	if x.in.URL.RawQuery != "" {
		to += "?" + x.in.URL.RawQuery
	}
	x.Header().Set("Location", to)
	x.WriteHeader(x.route.Redirect.Status)
}

func (x *exchange) forward() {
	if use := x.route.activity; use != nil {
		use.active.Add(1)
		defer use.end()
	}
	if err := x.awaitTask(); err != nil {
		x.Header().Set("Retry-After", "5")
		x.fail(nil, nil, err)
		return
	}
	// After an upgrade to h2c, further requests would bypass the routes.
	if upgrade := x.in.Header.Get("Upgrade"); x.route.H2C || strings.Contains(strings.ToLower(upgrade), "h2c") {
		delete(x.in.Header, "Upgrade")
	}
	if x.body != nil && x.in.ProtoMajor == 1 { // otherwise net/http discards part of the body when the response begins
		_ = http.NewResponseController(x.ResponseWriter).EnableFullDuplex() // every HTTP/1 writer supports it
	}
	proxy := httputil.ReverseProxy{
		Rewrite:      x.rewrite,
		Transport:    x,
		ErrorHandler: x.fail,
		BufferPool:   &buffers,
		ErrorLog:     quiet,
	}
	if x.route.Filters != nil {
		x.forwardFiltered(proxy)
		return
	}
	proxy.ServeHTTP(x, x.in)
}

func (x *exchange) rewrite(r *httputil.ProxyRequest) {
	if x.site == nil { // a task could send the headers to the service directly
		for _, name := range x.config.identities[x.route.Service] {
			replaceHeader(r.Out.Header, name, nil)
		}
	}
	u := r.Out.URL
	u.Scheme, u.RawQuery = "http", r.In.URL.RawQuery
	if prefix := x.route.Path; x.route.StripPrefix && prefix != "" {
		if u.RawPath = trimEscaped(u.EscapedPath(), len(prefix)); !strings.HasPrefix(u.RawPath, "/") {
			u.RawPath = "" // the slash after the prefix was escaped
		}
		u.Path = cmp.Or(u.Path[len(prefix):], "/")
		r.Out.Header.Set("X-Forwarded-Prefix", prefix)
	}
	x.setForwarded(r.Out.Header)
	if f := x.route.Filters; f != nil {
		setHeaders(r.Out.Header, f.RequestHeaders)
		addHeaders(r.Out.Header, f.AddRequestHeaders)
		r.Out.Host = cmp.Or(f.RequestHeaders["Host"], r.Out.Host)
	}
	for name, values := range x.identity {
		replaceHeader(r.Out.Header, name, values)
	}
}

// Errors that the client may see. Others would reveal task addresses.
var (
	errNoTask     = errors.New("the service has no ready task")
	errOverloaded = errors.New("the service has too many requests")
	errTimeout    = errors.New("the service did not respond in time")
)

func (x *exchange) fail(_ http.ResponseWriter, _ *http.Request, err error) {
	x.err = err
	switch {
	case x.body.hasFailed():
		x.reject(http.StatusBadRequest, "the request body is incomplete")
	case errors.Is(x.in.Context().Err(), context.Canceled):
		x.WriteHeader(statusClientGone)
	case errors.Is(err, errNoTask), errors.Is(err, errOverloaded), errors.Is(err, errNotAwake):
		x.reject(http.StatusServiceUnavailable, err.Error())
	case errors.Is(err, errTimeout):
		x.reject(http.StatusGatewayTimeout, errTimeout.Error())
	default:
		x.reject(http.StatusBadGateway, "the connection to the service failed")
	}
}

type buffer = [32 << 10]byte

type bufferPool struct{ pool sync.Pool }

var buffers = bufferPool{sync.Pool{New: func() any { return new(buffer) }}}

func (p *bufferPool) Get() []byte  { return p.pool.Get().(*buffer)[:] }
func (p *bufferPool) Put(b []byte) { p.pool.Put((*buffer)(b)) }
