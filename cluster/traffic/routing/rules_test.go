package routing

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/traffic/certs"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (w *world) set(changes ...state.Change) { must(0, commit(w.t.Context(), w, changes...)) }

func (w *world) requests() map[string]*request {
	return requestsOf(w.View(), routes.List(w.View(), endpoints.Observer{}, []string{"shop/web"}))
}

func TestAccessRulesComeFromTheRoutesSource(t *testing.T) {
	w := newWorld(t, withRoutes(manifest.Route{Host: "a.test", Access: []string{"staff"}}))
	define := func(stack, source, cidr string) {
		rules := map[string]manifest.AccessRule{"staff": {AllowFrom: []string{cidr}}}
		w.set(state.Set(stack, state.Release{Stack: manifest.Stack{AccessRules: rules}}),
			state.Set(stack, state.Stack{Name: stack, Source: source, Applied: &state.Applied{Release: stack}}))
	}
	expect := func(notices string, rules int) {
		t.Helper()
		if r := w.settle(notices).Routes[0]; len(r.Rules) != rules || r.IsClosed != (rules == 0) {
			t.Errorf("got %+v, want %d rules", r, rules)
		}
	}
	w.set(state.Set("shop", state.Stack{Name: "shop", Source: "home"}))
	define("foreign", "other", "0.0.0.0/0")
	define("preview", "home#1", "0.0.0.0/0")
	expect(catalog.RouteAuth, 0)
	define("rules", "home", "192.0.2.0/24")
	expect("", 1)
	define("more", "home", "192.0.2.1/32")
	expect("", 2)
	w.set(state.Set("shop", state.Stack{Name: "shop", Source: "home#2"}))
	expect("", 2)
}

func TestWildcardsCoverTheirHosts(t *testing.T) {
	w := newWorld(t, withRoutes(manifest.Route{Host: "*.a.test"}, manifest.Route{Host: "x.a.test"},
		manifest.Route{Host: "x.y.a.test"}, manifest.Route{Host: "x.b.test"}, manifest.Route{Host: "b.test"},
		manifest.Route{Host: "own.a.test", TLS: manifest.RouteTLS{Challenge: "http-01"}}))
	settings := routes.IngressSettings{ACMEDirectory: "https://ca.test"}
	expect := func(want string) {
		t.Helper()
		if w.set(routes.SettingsRecord.Set(routes.SettingsName, settings)); strings.Join(state.Keys(w.requests()), " ") != want {
			t.Errorf("got %v, want %s", state.Keys(w.requests()), want)
		}
	}
	expect("*.a.test b.test own.a.test x.a.test x.b.test x.y.a.test")
	settings.DNSProvider, settings.WildcardDomains = routes.RFC2136, []string{"b.test", "unused.test"}
	expect("*.a.test *.b.test b.test own.a.test x.y.a.test")
	w.set(certificates.Set("*.b.test", certificateStatus{Failures: 1}),
		certificates.Set("x.b.test", certificateStatus{NotAfter: w.now.Add(day)}))
	expect("*.a.test *.b.test b.test own.a.test x.b.test x.y.a.test")
}

func TestRetriesStayBelowTheLimitOfFailedValidations(t *testing.T) {
	w := newWorld(t, withRoutes(manifest.Route{Host: "a.test"}))
	settings := routes.IngressSettings{ACMEDirectory: "https://ca.test"}
	fail := func(retryAfter time.Duration) (tried int, status certificateStatus) {
		settings.UIHost += "x" // an unrelated change
		w.set(routes.SettingsRecord.Set(routes.SettingsName, settings))
		req, failure := w.requests()["a.test"], &certs.OrderError{Causes: map[string]string{}, RetryAfter: retryAfter}
		before, _ := certificates.Get(w.View(), "a.test")
		for _, challenge := range req.challenges(&before.Value) {
			failure.Causes[challenge] = "refused"
		}
		must(0, w.issuer.store(t.Context(), orderResult{request: req, err: failure}))
		after, _ := certificates.Get(w.View(), "a.test")
		return len(failure.Causes), after.Value
	}
	for left, attempt := 5.0, 0; attempt < 8; attempt++ {
		tried, status := fail(0)
		if left -= float64(tried); left < 2 || status.Error != "http-01: refused; tls-alpn-01: refused" {
			t.Fatalf("attempt %d leaves %.1f validations and reports %q", attempt, left, status.Error)
		}
		left, w.now = min(5, left+status.Due.Sub(w.now).Minutes()/12), status.Due
	}
	if _, status := fail(day); !status.Due.Equal(w.now.Add(day)) {
		t.Errorf("Retry-After is ignored: %s", status.Due)
	}
}
