package ingress

import (
	"cmp"
	"errors"
	"io"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"
)

var processStart = time.Now()

// uptime is a monotonic clock whose values fit an atomic integer.
func uptime() time.Duration { return time.Since(processStart) }

// exchange is one request. It is the response writer and the transport of its reverse proxy.
type exchange struct {
	http.ResponseWriter
	proxy  *Proxy
	config *config
	in     *http.Request
	body   *requestBody // nil without one
	start  time.Duration

	host, scheme string
	peer, client netip.Addr
	claimsHTTPS  bool  // the peer is private and untrusted, and says that it forwards an HTTPS request
	site         *site // of an internal route
	route        *route
	identity     http.Header // set by authentication; a nil value removes the header
	isLast       bool        // the connection is closed after the response

	holdsSlot bool
	try       try          // the latest
	answer    responseBody // of that try, if its status is 200
	retries   int
	status    int
	written   int64
	err       error
}

func newExchange(p *Proxy, w http.ResponseWriter, r *http.Request) *exchange {
	x := &exchange{ResponseWriter: w, proxy: p, config: p.config.Load(), in: r, start: uptime(), host: hostOf(r.Host)}
	if c, ok := r.Context().Value(connKey{}).(*conn); ok {
		x.site, x.isLast = c.currentSite(x.config)
	}
	if r.ContentLength != 0 {
		x.body = &requestBody{x: x}
		if r.ProtoMajor == 1 { // the server reads the body even if the request is rejected
			x.body.setDeadline(time.Now().Add(p.stall))
		}
	}
	return x
}

// reject responds with an error and returns false.
func (x *exchange) reject(status int, message string) bool {
	if status >= http.StatusInternalServerError && x.route != nil && x.writeErrorPage(status) {
		return false
	}
	http.Error(x, message, status)
	return false
}

func (x *exchange) Unwrap() http.ResponseWriter { return x.ResponseWriter }

func (x *exchange) WriteHeader(status int) {
	if status == http.StatusContinue { // the server sends its own when the body is first read
		return
	}
	header := x.Header()
	if status >= http.StatusOK {
		x.status = status
		if x.route != nil && x.route.Filters != nil {
			setHeaders(header, x.route.Filters.ResponseHeaders)
			addHeaders(header, x.route.Filters.AddResponseHeaders)
		}
		// The transport may read the rest of a body after the handler, so no request may follow on the connection.
		isUploading := x.in.ProtoMajor == 1 && x.try.backend != nil && x.body != nil && !x.body.ended.Load()
		if x.isLast || isUploading || x.proxy.draining.Load() {
			header.Set("Connection", "close") // HTTP/2 turns it into a graceful GOAWAY
		}
		if _, ok := header["Content-Type"]; !ok {
			header["Content-Type"] = nil // do not guess one
		}
	}
	x.ResponseWriter.WriteHeader(status)
}

func (x *exchange) Write(p []byte) (int, error) {
	if x.in.ProtoMajor > 1 { // flow control can stall a stream while its connection is writable
		_ = http.NewResponseController(x.ResponseWriter).SetWriteDeadline(time.Now().Add(x.proxy.stall))
	}
	n, err := x.ResponseWriter.Write(p)
	x.written += int64(n)
	if r := x.try.response; x.in.ProtoMajor > 1 && r != nil && x.written < r.ContentLength { // the task may pause
		_ = http.NewResponseController(x.ResponseWriter).SetWriteDeadline(time.Time{})
	}
	return n, err
}

// FlushError follows each write of a streamed response, which may then pause for any time.
func (x *exchange) FlushError() error {
	controller := http.NewResponseController(x.ResponseWriter)
	err := controller.Flush()
	if x.in.ProtoMajor > 1 && err == nil {
		err = controller.SetWriteDeadline(time.Time{})
	}
	return err
}

// Flush is for writers that do not know FlushError. The next write reports a failure.
func (x *exchange) Flush() { _ = x.FlushError() }

// finish releases what the request holds and counts it. It also runs if the response is aborted.
func (x *exchange) finish() {
	x.body.detach()
	if x.route == nil {
		return
	}
	x.countTrailerError()
	isUnanswered := x.countUnanswered()
	x.try.end()
	if x.holdsSlot {
		<-x.route.slots
	}
	x.status = cmp.Or(x.status, http.StatusSwitchingProtocols)
	elapsed := uptime() - x.start
	x.route.counters.observe(x.status, elapsed)
	x.route.counters.paths.observe(x.in.URL.Path, x.status, isUnanswered)
	if x.route.AccessLog {
		x.logAccess(elapsed)
	}
}

// requestBody reads the client's body for one try, with a deadline for each read. The
// transport may read it after the handler has returned.
type requestBody struct {
	x                              *exchange
	started, closed, failed, ended atomic.Bool

	mu       sync.Mutex
	detached bool // the response writer must not be used anymore
}

func (b *requestBody) Read(p []byte) (int, error) {
	b.started.Store(true)
	if b.ended.Load() {
		return 0, io.EOF
	}
	isHTTP2 := b.x.in.ProtoMajor > 1
	deadline := time.Now().Add(b.x.proxy.stall)
	if isHTTP2 && b.x.route.H2C { // a gRPC stream may be idle
		deadline = time.Time{}
	}
	if b.closed.Load() || !b.setDeadline(deadline) {
		return 0, http.ErrBodyReadAfterClose
	}
	n, err := b.x.in.Body.Read(p)
	ended := errors.Is(err, io.EOF)
	b.ended.Store(ended)
	if ended || isHTTP2 {
		b.setDeadline(time.Time{})
	}
	b.failed.Store(err != nil && !ended && !b.closed.Load())
	return n, err
}

// Close leaves an unread body open for the next try. Otherwise it interrupts the read of an HTTP/2
// stream, which the transport waits for when the task ends the stream first.
func (b *requestBody) Close() error {
	b.closed.Store(true)
	if b.x.in.ProtoMajor > 1 && b.started.Load() {
		return b.x.in.Body.Close()
	}
	return nil
}

// setDeadline reports whether the handler is still running.
func (b *requestBody) setDeadline(deadline time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.detached {
		_ = http.NewResponseController(b.x.ResponseWriter).SetReadDeadline(deadline) // the read reports a failure
	}
	return !b.detached
}

func (b *requestBody) detach() {
	if b != nil {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.detached = true
	}
}

func (b *requestBody) hasFailed() bool { return b != nil && b.failed.Load() }
