package ingress

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"time"
)

// maxReplayBody is the largest request body that is kept in memory for retries.
const maxReplayBody = 64 << 10

var idempotentMethods = []string{"GET", "HEAD", "OPTIONS", "TRACE", "PUT", "DELETE"}

// try is one attempt to send a request to a task.
type try struct {
	group    *group
	backend  *backend
	response *http.Response // nil after an error
	cancel   context.CancelFunc
	isOpen   bool
}

// send waits for the response header, for at most limit if that is not zero.
func (t *try) send(b *backend, req *http.Request, limit time.Duration) (err error) {
	b.active.Add(1)
	t.backend, t.isOpen, req.URL.Host = b, true, b.host
	if limit != 0 {
		var ctx context.Context
		ctx, t.cancel = context.WithCancel(req.Context())
		req = req.WithContext(ctx)
		timer := time.AfterFunc(limit, t.cancel)
		defer func() {
			if !timer.Stop() {
				err = errTimeout
			}
		}()
	}
	t.response, err = b.transportFor(req).RoundTrip(req) //nolint:bodyclose // end closes it
	return err
}

func (t *try) end() {
	if !t.isOpen {
		return
	}
	if t.cancel != nil {
		t.cancel()
	}
	if t.response != nil {
		t.response.Body.Close()
	}
	t.backend.release()
	t.isOpen = false
}

// RoundTrip sends the request to one task after another until it needs no retry.
func (x *exchange) RoundTrip(req *http.Request) (*http.Response, error) {
	replay, canRepeat, err := x.bufferBody()
	if err == nil {
		err = x.acquireSlot()
	}
	if err != nil {
		return nil, err
	}
	x.route.earnRetry()
	hasWaited := false
	for tried := []*backend(nil); ; tried = append(tried, x.try.backend) {
		x.attachBody(req, replay)
		err = x.sendOnce(req, tried)
		mayWait := x.route.Successor != "" && !hasWaited && x.isUnsent(err, canRepeat)
		if !mayWait && !x.shouldRetry(err, canRepeat) {
			break
		}
		if mayWait {
			hasWaited = true
			if err = x.awaitSuccessor(); err != nil {
				break
			}
		} else {
			x.try.end()
			x.retries++
			x.route.counters.retries.Add(1)
		}
		req = req.Clone(req.Context()) // the transport may still read the previous one
	}
	if err != nil {
		return nil, err
	}
	x.setSession()
	if r := x.try.response; r.StatusCode == http.StatusOK && !x.route.H2C { // gRPC reports its errors in trailers
		x.answer.ReadCloser, r.Body = r.Body, &x.answer
	}
	if x.route.H2C && x.try.response.Header["Grpc-Status"] != nil {
		x.try.response.ContentLength = 0 // a flush would split gRPC's trailers-only response
	}
	return x.try.response, nil
}

// bufferBody reports whether the request may be sent twice, and returns its body if so.
func (x *exchange) bufferBody() (body []byte, canRepeat bool, err error) {
	policy, size := x.route.retry, x.in.ContentLength
	isAllowed := policy.Attempts > 0 && (policy.AllMethods || slices.Contains(idempotentMethods, x.in.Method))
	canRepeat = isAllowed && size >= 0 && size <= maxReplayBody
	if canRepeat && size > 0 {
		body, err = io.ReadAll(x.body)
	}
	return body, canRepeat, err
}

func (x *exchange) attachBody(req *http.Request, replay []byte) {
	if replay != nil {
		req.Body = io.NopCloser(bytes.NewReader(replay))
	} else if x.body != nil {
		x.body.detach()
		x.body = &requestBody{x: x}
		req.Body = x.body
	}
}

// timeLeft returns the rest of the route's timeout.
func (x *exchange) timeLeft() time.Duration { return x.route.Timeout.Std() - (uptime() - x.start) }

func (x *exchange) sendOnce(req *http.Request, tried []*backend) error {
	limit := x.route.retry.PerTryTimeout.Std()
	if x.route.Timeout > 0 {
		if limit = min(cmp.Or(limit, never), x.timeLeft()); limit <= 0 {
			return errTimeout
		}
	}
	g, b := x.selectBackend(tried)
	if b == nil {
		return errNoTask
	}
	x.try = try{group: g}
	start := uptime()
	if limit == 0 && len(x.route.pool.canary.backends) > 0 { // otherwise the timeout ends a try that hangs
		defer g.counters.watch(x.proxy.overdue)()
	}
	err := x.try.send(b, req, limit)
	g.counters.observeLatency(uptime() - start)
	if err != nil && x.hasClientFailed() {
		// A client that gives up counts against the version, which may hang. It ejects no task, or any client could.
		if !x.body.hasFailed() {
			g.counters.requests.Add(1)
			g.counters.errors.Add(1)
		}
		return err
	}
	g.counters.requests.Add(1)
	if err != nil || x.try.response.StatusCode >= 500 || isGRPCError(x.try.response.Header) {
		x.countError()
	} else if b.errors.Load() != 0 {
		b.errors.Store(0)
	}
	return err
}

func (x *exchange) hasClientFailed() bool { return x.body.hasFailed() || x.in.Context().Err() != nil }

func (r *route) retriesStatus(status int) bool {
	if r.retry.All5xx {
		return status >= http.StatusInternalServerError
	}
	return status >= http.StatusBadGateway && status <= http.StatusGatewayTimeout
}

func (x *exchange) shouldRetry(err error, canRepeat bool) bool {
	if err == nil && !x.route.retriesStatus(x.try.response.StatusCode) {
		return false
	}
	isExhausted := x.retries >= x.route.retry.Attempts || (x.route.Timeout > 0 && x.timeLeft() <= 0)
	if isExhausted || errors.Is(err, errNoTask) || x.hasClientFailed() {
		return false
	}
	// A failed connection attempt has no effect and causes no load, so it needs no budget.
	if x.isUnsent(err, canRepeat) {
		return true
	}
	return canRepeat && x.route.spendRetry()
}

// isUnsent reports whether a connection attempt has failed, and the request is still whole.
func (x *exchange) isUnsent(err error, canRepeat bool) bool {
	op, ok := errors.AsType[*net.OpError](err)
	isWhole := canRepeat || x.body == nil || !x.body.started.Load()
	return ok && op.Op == "dial" && isWhole && !x.hasClientFailed()
}

func (x *exchange) countError() {
	x.try.group.counters.errors.Add(1)
	if x.try.group.recordError(x.try.backend, x.route.outlier, uptime()) {
		x.route.counters.ejections.Add(1)
	}
}

// countTrailerError counts a gRPC call that failed after its response header.
func (x *exchange) countTrailerError() {
	if x.status == http.StatusOK && x.try.response != nil && isGRPCError(x.try.response.Trailer) {
		x.countError()
	}
}

// isGRPCError reports whether a gRPC status is UNKNOWN, DEADLINE_EXCEEDED, UNIMPLEMENTED, INTERNAL,
// UNAVAILABLE or DATA_LOSS, which correspond to 5xx.
func isGRPCError(header http.Header) bool {
	status := header["Grpc-Status"]
	return len(status) > 0 && slices.Contains([]string{"2", "4", "12", "13", "14", "15"}, status[0])
}
