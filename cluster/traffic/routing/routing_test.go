package routing

import (
	"context"
	"log/slog"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/network/ingress"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/cluster/traffic/certs"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/gc"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// world is a leader with an in-memory log and a manual clock. It has no ACME directory.
type world struct {
	control.Leader
	Proxy
	t      *testing.T
	log    *state.State
	now    time.Time
	stats  ingress.Stats
	issuer *issuer
}

func (w *world) View() *state.View                            { return w.log.View() }
func (w *world) Now() plan.Now                                { return plan.Now{Log: w.now, Wall: w.now} }
func (w *world) Stats(context.Context) (ingress.Stats, error) { return w.stats, nil }

func (w *world) Propose(_ context.Context, c state.Command) (state.Result, error) {
	c.Format = state.Format
	return w.log.Apply(w.View().Index+1, 1, must(state.Encode(c)))
}

func newWorld(t *testing.T, spec manifest.Service) *world {
	w, key := &world{t: t, log: state.New(), now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)}, must(seal.NewKey())
	sealed := sealedvalues.New(w, sealedvalues.Config{ID: "n1", Key: key})
	host := feature.Host{State: w, ID: "n1", Secrets: sealed, Logger: slog.New(slog.DiscardHandler)}
	host.Peers.Self = host.ID
	r := &router{Host: host, proxy: w, windows: map[windowKey]nodeSamples{}}
	r.isUsed.Store(true)
	w.issuer = &issuer{router: r, leader: w, ordering: map[string]bool{}, finished: make(chan orderResult, 1)}
	must(0, commit(t.Context(), w,
		state.Set("n1", state.Node{SealKey: key.Public()}),
		state.Set("edge", state.Node{SealKey: key.Public(), Role: state.RoleWorker, Restricted: true}),
		state.Set("new", state.Spec{Service: spec}),
		state.Set("shop", state.Stack{Name: "shop"}),
		state.Set("shop/web", state.Service{Target: "new", VIPs: map[string]string{"net": "10.209.0.1"}}),
		routes.Origins.Set("shop", map[string]manifest.Pos{"https://a.test": {File: "compose.yaml", Line: 7}})))
	return w
}

func withRoutes(all ...manifest.Route) manifest.Service {
	return manifest.Service{Name: "web", Routes: all}
}

// settle runs the leader once, checks the IDs of the notices, and returns the node's table.
func (w *world) settle(wantNotices string) *ingress.Table {
	w.t.Helper()
	must(w.issuer.reconcile(w.t.Context(), w.View()))
	var ids []string
	for _, notice := range w.issuer.notices(w.View()) {
		if ids = append(ids, notice.ID); !strings.HasPrefix(notice.Message, "compose.yaml:7: ") {
			w.t.Errorf("no position in %q", notice.Message)
		}
	}
	if strings.Join(ids, " ") != wantNotices {
		w.t.Errorf("notices %v, want %q", w.issuer.notices(w.View()), wantNotices)
	}
	l := newLayout(w.View(), "n1", endpoints.Observer{}, w.issuer.index.Services(w.View()))
	(&nodeLoop{router: w.issuer.router}).addSecrets(w.View(), l)
	return l.table
}

func (w *world) setSecret(name, value string) {
	must(0, w.issuer.Secrets.Put(w.t.Context(),
		sealedvalues.Write{Name: name, Value: []byte(value), Ref: manifest.Hash(value)}))
}

const day = 24 * time.Hour

func TestUntrustedProxyIsReportedOnce(t *testing.T) {
	w := newWorld(t, withRoutes(manifest.Route{Host: "a.test"}, manifest.Route{Host: "b.test"}))
	w.settle("")
	n := &nodeLoop{router: w.issuer.router}
	n.report(t.Context(), proxyStatus{UntrustedProxy: "127.0.0.1"})
	all := w.issuer.notices(w.View())
	if len(all) != 1 || !strings.Contains(all[0].Message, "--trusted-proxies 127.0.0.1/32") || !n.isHealthy.Load() {
		t.Errorf("healthy: %t; notices: %+v", n.isHealthy.Load(), all)
	}
	n.report(t.Context(), proxyStatus{})
	w.settle("")
}

func TestCertificateFromTheFutureIsReplaced(t *testing.T) {
	w := newWorld(t, withRoutes(manifest.Route{Host: "a.test"}))
	w.settle("")
	w.now = w.now.Add(400 * day)
	early := w.settle("").Certificates["a.test"]
	if w.now = w.now.Add(-400 * day); w.settle("").Certificates["a.test"] == early {
		t.Error("a certificate that is not valid yet was kept")
	}
}

func TestCertificateOutlastsAClockThatIsBehind(t *testing.T) {
	w := newWorld(t, withRoutes(manifest.Route{Host: "a.test"}))
	valid := w.settle("").Certificates["a.test"]
	if w.now = w.now.Add(-120 * day); w.settle("").Certificates["a.test"] != valid {
		t.Error("a valid certificate was replaced by one that has expired")
	}
}

func TestInternalCertificateLifecycle(t *testing.T) {
	w := newWorld(t, withRoutes(manifest.Route{Host: "a.test"}, manifest.Route{Internal: true, Path: "/x"}))
	first := w.settle("").Certificates["a.test"]
	if w.now = w.now.Add(59 * day); first == "" || w.settle("").Certificates["a.test"] != first {
		t.Error("the certificate is missing or was renewed early")
	}
	if w.now = w.now.Add(2 * day); w.settle("").Certificates["a.test"] == first {
		t.Error("the certificate was not renewed")
	}
	edge := newLayout(w.View(), "edge", endpoints.Observer{}, []string{"shop/web"})
	if len(edge.sockets) != 1 || w.View().Secrets.Ref(certificatePrefix + "a.test").Value.Keys["edge"] != nil {
		t.Error("a restricted worker serves a public route")
	}
	if all := edge.table.Routes; len(all) != 2 || all[1].Path != "" {
		t.Errorf("other paths of the internal port do not pass through: %+v", all)
	}
	must(0, commit(t.Context(), w, state.Set("shop/web", state.Service{})))
	if w.settle(""); w.View().Secrets.Ref(certificatePrefix+"a.test") != nil {
		t.Error("the key outlived its route")
	}
}

func TestInvalidCertificateKeepsThePreviousOne(t *testing.T) {
	own := manifest.RouteTLS{Mode: manifest.TLSCustom, Certificate: "pem", Key: "pem"}
	w := newWorld(t, withRoutes(manifest.Route{Host: "a.test", TLS: own}))
	w.settle(catalog.CertificateFailed)
	ca := must(certs.NewCA(w.now))
	valid, expired := must(certs.Issue(ca, "a.test", w.now)), must(certs.Issue(ca, "a.test", w.now.Add(-99*day)))
	for _, invalid := range []string{"junk", must(certs.Issue(ca, "b.test", w.now)), expired} {
		w.setSecret("pem", valid)
		w.settle("")
		if w.setSecret("pem", invalid); w.settle(catalog.CertificateFailed).Certificates["a.test"] != valid {
			t.Error("an invalid certificate replaced the valid one")
		}
	}
	index := w.View().Index
	if w.settle(catalog.CertificateFailed); w.View().Index != index {
		t.Error("a failure was retried without delay")
	}
	w.setSecret("pem", valid)
	w.now = w.now.Add(80 * day)
	w.settle(catalog.CertificateExpiring)
}

func TestInvalidUsersAdmitNobody(t *testing.T) {
	w := newWorld(t, withRoutes(manifest.Route{Host: "a.test", BasicAuth: "users"}))
	w.settle(catalog.RouteAuth)
	if w.setSecret("users", "u:$2y$05$"+strings.Repeat("a", 53)); len(w.settle("").Routes[0].Users) != 1 {
		t.Error("the user is missing")
	}
	if w.setSecret("users", "u:plain"); len(w.settle(catalog.RouteAuth).Routes[0].Users) != 0 {
		t.Error("the previous password still works")
	}
}

func TestUsersFollowTheAppliedRelease(t *testing.T) {
	w := newWorld(t, withRoutes(manifest.Route{Host: "a.test", BasicAuth: "users"}))
	var history []state.Outcome
	for _, user := range []string{"first", "second"} {
		value := []byte(user + ":$2y$05$" + strings.Repeat("a", 53))
		must(0, w.issuer.Secrets.Put(t.Context(), sealedvalues.Write{Name: "users", Stack: "shop", Value: value, Ref: user}))
		release := state.Release{Stack: manifest.Stack{Secrets: []manifest.Secret{{Name: "users", Ref: user}}}}
		must(0, commit(t.Context(), w, state.Set(user, release)))
		history = append(history, state.Outcome{Release: user})
	}
	for _, user := range []string{"first", "second", "first"} {
		stack := state.Stack{Name: "shop", Applied: &state.Applied{Release: user}, History: history}
		must(0, commit(t.Context(), w, state.Set("shop", stack)))
		for _, item := range gc.Collect(w.View()).Items {
			must(0, commit(t.Context(), w, item...))
		}
		if users := w.settle("").Routes[0].Users; users[user] == "" {
			t.Errorf("the %s release admits %v", user, state.Keys(users))
		}
	}
}

func TestTrafficAnalysis(t *testing.T) {
	const successRate, latency = 0, 1
	w := newWorld(t, manifest.Service{Canary: []manifest.CanaryStep{{Analysis: []manifest.Metric{
		{Traffic: manifest.TrafficSuccessRate, Success: ">= 0.99 * stable", MinRequests: 100},
		{Traffic: "p99", Success: "<= 1.5 * stable", MinRequests: 100},
	}}}})
	stable, canary := counterKeys("shop/web", &state.Service{Target: "new"})
	for _, c := range []struct {
		name                   string
		metric                 int
		canary, errors, stable uint64
		want                   rollout.Finding
	}{
		{"few canary requests", successRate, 99, 0, 1000, rollout.Collecting},
		{"few stable requests", successRate, 1000, 0, 99, rollout.Collecting},
		{"healthy", successRate, 9000, 0, 9000, rollout.Succeeded},
		{"no new requests", successRate, 9000, 0, 9000, rollout.Collecting},
		{"recent errors", successRate, 9100, 5, 9100, rollout.Failed},
		{"restarted proxy", successRate, 200, 0, 200, rollout.Succeeded},
		{"twice as slow", latency, 200, 0, 200, rollout.Failed},
	} {
		w.stats.Versions = map[string]ingress.Sample{
			canary: {Requests: c.canary, Errors: c.errors, Latency: map[int]uint64{48: c.canary}},
			stable: {Requests: c.stable, Latency: map[int]uint64{40: c.stable}},
		}
		if got, detail := w.issuer.evaluate(t.Context(), w.View(), "shop/web", c.metric); got != c.want {
			t.Errorf("%s: %s (%s), want %s", c.name, got, detail, c.want)
		}
	}
	w.stats.Versions = map[string]ingress.Sample{canary: {Requests: 400, Unanswered: 50}, stable: {Requests: 400}}
	if got, detail := w.issuer.evaluate(t.Context(), w.View(), "shop/web", successRate); got != rollout.Failed {
		t.Errorf("unanswered requests: %s (%s)", got, detail)
	}
}

func TestCertificateSeverities(t *testing.T) {
	own := manifest.RouteTLS{Mode: manifest.TLSCustom, Certificate: "pem", Key: "pem"}
	w := newWorld(t, withRoutes(manifest.Route{Host: "a.test", TLS: own}))
	expect := func(reason string, want api.Severity) {
		t.Helper()
		if got := w.issuer.notices(w.View()); len(got) == 0 || got[0].ID != reason || got[0].Severity != want {
			t.Errorf("got %+v, want %s with severity %s", got, reason, want)
		}
	}
	expect(api.ReasonRoutePending, api.SeverityInfo)
	w.settle(catalog.CertificateFailed)
	expect(catalog.CertificateFailed, api.SeverityCritical)
	w.setSecret("pem", must(certs.Issue(must(certs.NewCA(w.now)), "a.test", w.now)))
	w.settle("")
	w.setSecret("pem", "junk")
	w.settle(catalog.CertificateFailed)
	expect(catalog.CertificateFailed, api.SeverityWarning)
	w.now = w.now.Add(99 * day)
	expect(catalog.CertificateFailed, api.SeverityCritical)
}

func TestRouteToAClosedPort(t *testing.T) {
	spec := withRoutes(manifest.Route{Host: "a.test", Port: 80, TLS: manifest.RouteTLS{Mode: manifest.TLSOff}})
	spec.NetworkMode = "host"
	w := newWorld(t, spec)
	if all, notices := w.issuer.describeRoutes(w.View()); len(notices) > 0 || all[0].Problems[0].ID != catalog.RouteNoTasks {
		t.Errorf("without tasks: %+v, %+v", all, notices)
	}
	task := state.Task{ID: "shop/web.1.1", Stack: "shop", Service: "web", Node: "n1", Spec: "new", Desired: state.DesiredRun}
	must(0, commit(t.Context(), w, state.Set(task.ID, task),
		state.Set(task.ID, state.Report{Node: "n1", Phase: state.PhaseRunning, Health: state.HealthHealthy})))
	var failure error = syscall.ECONNREFUSED
	p := prober{
		router:    w.issuer.router,
		dial:      func(context.Context, netip.AddrPort) error { return failure },
		listeners: func(string) []netip.AddrPort { return []netip.AddrPort{netip.MustParseAddrPort("0.0.0.0:3000")} },
	}
	p.follow(newLayout(w.View(), "n1", endpoints.Observer{}, []string{"shop/web"}).localPorts)
	expectAfter := func(d time.Duration, want string) {
		t.Helper()
		w.now = w.now.Add(d)
		p.report(t.Context(), p.probe(t.Context()))
		got := ""
		for _, n := range w.issuer.notices(w.View()) {
			got += string(n.Severity) + " " + n.Message
		}
		if !strings.HasPrefix(got, want) || want == "" && got != "" {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	expectAfter(0, "info route http://a.test: port 80 of shop/web.1.1 does not accept connections yet")
	expectAfter(startGrace/2, "info")
	expectAfter(startGrace/2, "critical route http://a.test: port 80 of shop/web.1.1 refuses connections, and the task listens on 3000")
	failure = nil
	expectAfter(checkInterval, "")
	failure = context.DeadlineExceeded
	expectAfter(probeInterval, "info")
	expectAfter(probeGrace, "critical route http://a.test: port 80 of shop/web.1.1 does not accept connections;")
}
