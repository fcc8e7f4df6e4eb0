package ingress

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func sleepingTable(timeout time.Duration, backends ...Backend) *Table {
	table := tableOf(manifest.Route{}, backends...).with(manifest.Route{Path: "/admin", AllowFrom: office})
	for i := range table.Routes {
		table.Routes[i].Sleep = &manifest.Sleep{WakeTimeout: manifest.Duration(timeout), Queue: 1}
	}
	return table
}

func TestRequestWaitsUntilATaskListens(t *testing.T) {
	r, result := newRig(t, sleepingTable(time.Minute)), make(chan string)
	r.expect("403", "GET a.test/admin")
	go func() {
		got, _ := r.do("POST a.test/ body")
		result <- got
	}()
	wait.Until(t, 30*time.Second, "the request", func() bool { return slices.Equal(r.waiting.await(nil), []string{"shop/web"}) })
	r.expect("503 the service has too many requests", "GET a.test/")
	if idle, ok := r.Stats().Idle["shop/web"]; idle != 0 || !ok {
		t.Errorf("idle for %v while a request waits", idle)
	}
	task := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { io.Copy(w, r.Body) }))
	defer task.Close()
	closed := must(net.Listen("tcp", "127.0.0.1:0"))
	closed.Close()
	r.update(sleepingTable(time.Minute, Backend{Task: "starting", Addr: netip.MustParseAddrPort(closed.Addr().String())}))
	if services, _ := r.waiting.services(); len(services) != 1 {
		t.Error("a task that does not listen ended the wait")
	}
	task.Start()
	r.update(sleepingTable(time.Minute, Backend{Task: "ready", Addr: netip.MustParseAddrPort(task.Listener.Addr().String())}))
	if got := <-result; got != "200 body" {
		t.Errorf("got %q", got)
	}
	wait.Until(t, 30*time.Second, "the service to be idle", func() bool { return r.Stats().Idle["shop/web"] > 0 })
}

func TestWaitingHasADeadline(t *testing.T) {
	r := newRig(t, sleepingTable(10*time.Millisecond))
	if r.expect("503 the service did not start in time", "GET a.test/").Get("Retry-After") == "" {
		t.Error("Retry-After is missing")
	}
}

func TestOpenWebSocketCountsAsUse(t *testing.T) {
	r := newRig(t, sleepingTable(time.Minute, serve(t, func(w http.ResponseWriter, _ *http.Request) {
		c, _, _ := http.NewResponseController(w).Hijack()
		defer c.Close()
		io.WriteString(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		io.Copy(io.Discard, c)
	})))
	c, reader := r.raw("GET / HTTP/1.1\r\nHost: a.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
	if line := must(reader.ReadString('\n')); !strings.Contains(line, "101") || r.Stats().Idle["shop/web"] != 0 {
		t.Errorf("got %q and %v", line, r.Stats().Idle)
	}
	c.Close()
	wait.Until(t, 30*time.Second, "the service to be idle", func() bool { return r.Stats().Idle["shop/web"] > 0 })
}

func TestRequestWaitsForTheSuccessorOfAnUpdate(t *testing.T) {
	inGap := func(successor string, limit time.Duration) *Table {
		table := tableOf(manifest.Route{})
		table.Routes[0].Successor, table.Routes[0].WaitLimit = successor, limit
		return table
	}
	echo := serve(t, func(w http.ResponseWriter, r *http.Request) { io.Copy(w, r.Body) })
	r, result := newRig(t, inGap("web.1.1", time.Minute)), make(chan string)
	for want, after := range map[string]*Table{
		"200 body":                          tableOf(manifest.Route{}, echo),
		"503 the service has no ready task": tableOf(manifest.Route{}),
	} {
		r.update(inGap("web.1.2", time.Minute))
		go func() {
			got, _ := r.do("POST a.test/ body")
			result <- got
		}()
		wait.Until(t, 30*time.Second, "the request", func() bool { return len(r.waiting.await(nil)) == 1 })
		r.update(after)
		if got := <-result; !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	r.update(inGap("web.1.3", time.Nanosecond))
	r.update(inGap("web.1.3", time.Hour)) // a later table does not prolong it
	r.expect("503 the service has no ready task", "GET a.test/")
}

func TestRequestWaitsWhenTheStoppingTaskLeaves(t *testing.T) {
	old := httptest.NewServer(http.NotFoundHandler())
	lingering := tableOf(manifest.Route{}, Backend{Task: "web.1.1", Addr: netip.MustParseAddrPort(old.Listener.Addr().String())})
	route := &lingering.Routes[0]
	route.Successor, route.WaitLimit, route.IsServedMeanwhile = "web.1.2", time.Minute, true
	r, result := newRig(t, lingering), make(chan string)
	r.expect("404", "GET a.test/")
	old.Close()
	go func() {
		got, _ := r.do("GET a.test/")
		result <- got
	}()
	wait.Until(t, 30*time.Second, "the request", func() bool { return len(r.waiting.await(nil)) == 1 })
	r.update(tableOf(manifest.Route{}, serve(t, func(http.ResponseWriter, *http.Request) {})))
	if got := <-result; !strings.HasPrefix(got, "200") {
		t.Errorf("got %q", got)
	}
}
