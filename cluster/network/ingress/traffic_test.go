package ingress

import (
	"bufio"
	"io"
	"math"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// refusing reserves a port on which nothing listens.
func refusing(t *testing.T) Backend {
	fd := must(unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0))
	t.Cleanup(func() { unix.Close(fd) })
	must(0, unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}))
	addr := must(unix.Getsockname(fd)).(*unix.SockaddrInet4)
	return Backend{Task: "refusing", Addr: netip.AddrPortFrom(netip.AddrFrom4(addr.Addr), uint16(addr.Port))}
}

func failing(t *testing.T, status int) Backend {
	return serve(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) })
}

func canaryTable(r manifest.Route, stable, canary Backend, weight int) *Table {
	table := tableOf(r)
	table.Pools["0"] = Pool{Group{"stable", []Backend{stable}}, Group{"canary", []Backend{canary}}, weight}
	return table
}

func (r *rig) count(n int, prefix, request string, headers ...string) (matches int) {
	for range n {
		if got, _ := r.do(request, headers...); strings.HasPrefix(got, prefix) {
			matches++
		}
	}
	return matches
}

func TestEveryWeightIsExact(t *testing.T) {
	r := &route{routeState: &routeState{}}
	for weight := range 101 {
		r.pool = &pool{weight: uint64(weight)}
		canary := 0
		for range 1000 {
			if r.isCanaryTurn() {
				canary++
			}
		}
		if canary < 10*weight-4 || canary > 10*weight+4 {
			t.Errorf("weight %d gave %d of 1000 requests", weight, canary)
		}
	}
}

func TestCanarySelection(t *testing.T) {
	route, stable := manifest.Route{CanaryHeader: "X-Canary", CanaryCookie: "beta", Sticky: true}, echo(t, "stable")
	r := newRig(t, canaryTable(route, stable, echo(t, "canary"), 50))
	session, _, _ := strings.Cut(r.expect("200 canary", "GET a.test/", "X-Canary", "always").Get("Set-Cookie"), ";")
	for _, c := range []struct {
		want    int
		headers []string
	}{
		{5, nil},
		{10, []string{"Cookie", "beta=always"}},
		{10, []string{"Cookie", session}},
		{0, []string{"Cookie", session, "X-Canary", "never"}},
	} {
		if got := r.count(10, "200 canary", "GET a.test/", c.headers...); got != c.want {
			t.Errorf("%v: the canary got %d of 10 requests, want %d", c.headers, got, c.want)
		}
	}
	r.update(tableOf(route, stable))
	if r.expect("200 stable", "GET a.test/", "Cookie", session, "X-Canary", "always").Get("Set-Cookie") == "" {
		t.Error("the session did not move after the rollback")
	}
}

func TestRetries(t *testing.T) {
	good, unavailable, closed := echo(t, "good"), failing(t, 503), refusing(t)
	for _, c := range []struct {
		first         Backend
		retry         *manifest.Retry
		request, want string
	}{
		{unavailable, nil, "PUT a.test/ data", "200 good /data"},
		{unavailable, nil, "POST a.test/ data", "503"},
		{unavailable, &manifest.Retry{Attempts: 1, AllMethods: true}, "POST a.test/ data", "200 good /data"},
		{unavailable, &manifest.Retry{}, "GET a.test/", "503"},
		{failing(t, 500), nil, "GET a.test/", "500"},
		{closed, nil, "POST a.test/ data", "200 good /data"},
		{closed, &manifest.Retry{}, "GET a.test/", "502"},
	} {
		r := newRig(t, canaryTable(manifest.Route{Retry: c.retry}, good, c.first, 100))
		r.expect(c.want, c.request)
		if s := r.Stats().Versions["canary"]; s.Requests != 1 || s.Errors != 1 {
			t.Errorf("%s: the canary's error was counted as %+v", c.request, s)
		}
	}
	r := newRig(t, tableOf(manifest.Route{}, unavailable))
	r.count(51, "", "GET a.test/")
	if got := r.Stats().Routes[0].Retries; got != retryBurst+10 {
		t.Errorf("a budget of 20%% allowed %d retries", got)
	}
}

func TestTimeouts(t *testing.T) {
	hanging := serve(t, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	for retries, route := range map[uint64]manifest.Route{
		0: {Timeout: 5e6},
		3: {Retry: &manifest.Retry{Attempts: 3, PerTryTimeout: 5e6}},
	} {
		r := newRig(t, tableOf(route, hanging))
		if r.expect("504", "GET a.test/"); r.Stats().Routes[0].Retries != retries {
			t.Errorf("got %+v, want %d retries", r.Stats().Routes, retries)
		}
	}
}

func TestOutlierEjection(t *testing.T) {
	r := newRig(t, tableOf(manifest.Route{}, failing(t, 500), echo(t, "good")))
	if got := r.count(30, "500", "GET a.test/"); got != 5 {
		t.Errorf("the failing task got %d requests, want 5", got)
	}
	a, b, policy := &backend{}, &backend{}, manifest.Outlier{Errors: 1, Duration: 10, MaxPercent: 50}
	g := &group{backends: []*backend{a, b}}
	if !g.recordError(a, policy, 0) || g.recordError(b, policy, 0) {
		t.Error("not exactly half of the tasks were ejected")
	}
	if b.active.Add(1); g.pick(nil, 9) != b || g.pick(nil, 10) != a || g.pick(nil, 10) != a {
		t.Error("the least busy task must be picked once its ejection ends")
	}
}

func TestConnectionLimits(t *testing.T) {
	release := make(chan struct{})
	app := serve(t, func(http.ResponseWriter, *http.Request) { <-release })
	route := manifest.Route{Limits: manifest.RouteLimits{Connections: 2, Pending: 1}}
	r := newRig(t, tableOf(route, app))
	var requests sync.WaitGroup
	for range 3 {
		requests.Go(func() { r.expect("200", "GET a.test/") })
	}
	wait.Until(t, 30*time.Second, "a pending request", func() bool { return r.config.Load().hosts["a.test"].routes[0].pending.Load() == 1 })
	r.update(tableOf(route, app))
	r.expect("503", "GET a.test/")
	close(release)
	requests.Wait()
	r.expect("200", "GET a.test/")
}

func TestRateLimit(t *testing.T) {
	limit := manifest.RateLimit{Requests: 1, Per: manifest.Duration(time.Hour), Burst: 2}
	r := newRig(t, tableOf(manifest.Route{RateLimit: limit}, echo(t, "app")))
	if got := r.count(5, "429", "GET a.test/"); got != 3 {
		t.Errorf("rejected %d of 5 requests, want 3", got)
	}
	l := newRateLimiter(limit)
	for _, c := range []struct {
		client   string
		at, wait time.Duration
	}{
		{"2001:db8::1", 0, 0}, {"2001:db8::2", 0, 0}, {"2001:db8::3", 0, time.Hour},
		{"192.0.2.1", 0, 0}, {"2001:db8::1", time.Hour, 0},
	} {
		if got := l.take(parseAddr(c.client), c.at); got != c.wait {
			t.Errorf("%+v: wait %s", c, got)
		}
	}
}

func TestPercentiles(t *testing.T) {
	s := Sample{Latency: map[int]uint64{}}
	for ms := range 1000 {
		s.Latency[bucketOf(time.Duration(ms)*time.Millisecond)]++
	}
	for _, percent := range []float64{50, 95, 99} {
		if got := s.Percentile(percent); math.Abs(100*got/percent-1) > 0.09 {
			t.Errorf("p%v is %v", percent, got)
		}
	}
}

func TestHangingRequestsCountAgainstTheVersion(t *testing.T) {
	hanging := serve(t, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	table := canaryTable(manifest.Route{Host: "a.test"}, echo(t, "stable"), hanging, 100)
	r := newRig(t, table, func(p *Proxy) { p.overdue = time.Millisecond })
	canaryHas := func(unanswered, failed uint64) func() bool {
		return func() bool {
			s := r.Stats().Versions["canary"]
			return s.Unanswered == unanswered && s.Requests == failed && s.Errors == failed
		}
	}
	client, _ := r.raw("GET / HTTP/1.1\r\nHost: a.test\r\n\r\n")
	wait.Until(t, 30*time.Second, "an unanswered request", canaryHas(1, 0))
	client.Close()
	wait.Until(t, 30*time.Second, "an abandoned request", canaryHas(0, 1))
	if n := r.Stats().Routes[0].Ejections; n > 0 {
		t.Errorf("a client caused %d ejections", n)
	}
}

func TestResponsesThatStallOrBreakOffCountAgainstTheVersion(t *testing.T) {
	const sized, chunked = "Content-Length: 10\r\n\r\n", "Transfer-Encoding: chunked\r\n\r\n"
	for name, c := range map[string]struct {
		response string
		hangs    bool
		want     uint64
	}{
		"stalls after its header":    {sized, true, 1},
		"stalls before any chunk":    {chunked, true, 1},
		"breaks off":                 {sized + "half", false, 1},
		"is complete":                {sized + "0123456789", false, 0},
		"is a stream that pauses":    {chunked + "2\r\nhi\r\n", true, 0},
		"waits for its first events": {"Content-Type: text/event-stream\r\n" + chunked, true, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			canary := serveRaw(t, func(conn net.Conn, in *bufio.Reader, _ *http.Request) {
				io.WriteString(conn, "HTTP/1.1 200 OK\r\n"+c.response)
				if c.hangs {
					in.ReadByte() // until the proxy gives up
				}
			})
			r := newRig(t, canaryTable(manifest.Route{Host: "a.test"}, echo(t, "stable"), canary, 100))
			client, in := r.raw("GET / HTTP/1.1\r\nHost: a.test\r\nConnection: close\r\n\r\n")
			client.SetDeadline(time.Now().Add(3 * minStall))
			io.Copy(io.Discard, in)
			client.Close()
			wait.Until(t, 30*time.Second, "the request to end", func() bool { return r.Stats().Routes[0].Responses[1] == 1 })
			if s := r.Stats(); s.Versions["canary"].Errors != c.want || s.Routes[0].Unanswered != c.want || s.Routes[0].Ejections > 0 {
				t.Errorf("got %+v and %+v, want %d errors", s.Versions["canary"], s.Routes[0], c.want)
			}
		})
	}
}
