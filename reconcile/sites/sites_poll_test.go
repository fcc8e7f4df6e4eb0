package sites_test

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

const day = 24 * time.Hour

// polledSite is an application behind a proxy, with its database in a third stack.
type polledSite struct {
	*machineSite
	certificate *sites.Certificate
	requests    map[string]int // by stack and mode
}

func polledApp(image string) string { return appOn("n1", image, "env.HOST=app.test env.CALLS=db/web") }

func newPolledSite(t *testing.T) *polledSite {
	p := &polledSite{requests: map[string]int{}}
	p.machineSite = newMachineSite(t, stackEdits{
		"edge": proxyOn("n1", "env.CALLS=app/web"), "app": polledApp("on-80:1"), "db": appOn("n1", "on-5432:1", ""),
	})
	p.renew(90*day, 60*day)
	p.OnRequest = func(id string, task state.Task, mode sites.Mode) {
		p.requests[task.Stack+" "+string(mode)]++
		if task.Stack == "edge" && p.Answers[task.Key()] != state.AnswerTimeout {
			p.Checker.ReceiveCertificate(id, p.certificate)
		}
	}
	p.expect(6*time.Minute, "")
	return p
}

func (p *polledSite) renew(lifetime, left time.Duration) {
	p.certificate = &sites.Certificate{MatchesHost: true, NotBefore: p.Now.Add(left - lifetime), NotAfter: p.Now.Add(left)}
}

func (p *polledSite) hold(stack, name, reason string) {
	p.Put(state.Holds.Set(state.HoldName(stack, name), state.Hold{Reason: state.Reason{ID: reason}}))
}

func (p *polledSite) requirePlainLogin() {
	p.certificate = nil
	p.SetAnswer("401", "edge/proxy")
	p.expect(6*time.Minute, "")
}

// expect lets time pass, and compares the problem of the application.
func (p *polledSite) expect(within time.Duration, want string) {
	p.T.Helper()
	p.SettleFor(within, false)
	p.requireFailures("")
	status, _ := status.OfStack(p.View(), "app")
	got := status.StoppedProxy
	for _, site := range status.Sites {
		switch {
		case status.Down.ID != "":
			got = "down"
		case site.Grade == state.SiteDoubted:
			got = "doubted"
		case site.CertificateWarning() != "":
			got = string(site.Certificate.Status)
		}
	}
	if got != want {
		p.T.Fatalf("got %q, want %q: %+v", got, want, status.Sites)
	}
}

func TestPollsReportFaultsAndTheirEnds(t *testing.T) {
	for name, c := range map[string]struct {
		cause func(*polledSite)
		want  string
	}{
		"a hung proxy":       {func(p *polledSite) { p.SetAnswer(state.AnswerTimeout, "edge/proxy") }, "down"},
		"a hung application": {func(p *polledSite) { p.SetAnswer(state.AnswerTimeout, "app/web") }, "down"},
		"a stopped database": {func(p *polledSite) { p.hold("db", "user", "service.stopped") }, "down"},
		"a hung proxy with a login": {func(p *polledSite) {
			p.SetAnswer("401", "edge/proxy")
			p.expect(6*time.Minute, "")
			p.SetAnswer(state.AnswerTimeout, "edge/proxy")
		}, "down"},
		"a hung proxy with a login, without TLS": {func(p *polledSite) {
			p.requirePlainLogin()
			p.SetAnswer(state.AnswerTimeout, "edge/proxy")
		}, "down"},
		"a stopped proxy":           {func(p *polledSite) { p.hold("edge", "user", "service.stopped") }, "edge/proxy"},
		"a backup of the proxy":     {func(p *polledSite) { p.hold("edge", "backup", "volume.held") }, ""},
		"a lost page":               {func(p *polledSite) { p.SetAnswer("404", "edge/proxy") }, "doubted"},
		"an expired certificate":    {func(p *polledSite) { p.renew(90*day, -time.Hour) }, "expired"},
		"an expiring certificate":   {func(p *polledSite) { p.renew(90*day, 13*day) }, "expiring"},
		"a short-lived certificate": {func(p *polledSite) { p.renew(6*day, 2*day) }, ""},
		"a default certificate":     {func(p *polledSite) { p.certificate.MatchesHost = false }, "mismatched"},
		"a backup of the database":  {func(p *polledSite) { p.hold("db", "backup", "volume.held") }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPolledSite(t)
			c.cause(p)
			p.expect(7*time.Minute, c.want)
			p.expect(21*time.Minute, c.want) // retries have slowed down by now
			clear(p.Answers)
			p.renew(90*day, 60*day)
			for name, e := range state.Holds.All(p.View()) {
				p.Put(state.Holds.Delete(name, e.Version))
			}
			p.expect(2*time.Minute, "")
		})
	}
}

func TestPollsOfAQuietHourWriteNothing(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(*polledSite)
		want    map[string]int
	}{
		"a page":              {func(*polledSite) {}, map[string]int{"edge poll": 12}},
		"a login":             {func(p *polledSite) { p.SetAnswer("401", "edge/proxy") }, map[string]int{"edge handshake": 12, "app poll": 12}},
		"a login without TLS": {(*polledSite).requirePlainLogin, map[string]int{"edge connect": 12, "app poll": 12}},
		"stopped":             {func(p *polledSite) { p.hold("app", "user", "service.stopped") }, nil},
		"turned off": {func(p *polledSite) {
			in := p.edit(nil)
			in.Bundle.Stacks[0].Services[0].SkipsPolling = true
			p.Accept(in)
		}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPolledSite(t)
			c.prepare(p)
			p.expect(15*time.Minute, "")
			clear(p.requests)
			index := p.View().Index
			if p.expect(time.Hour, ""); !maps.Equal(p.requests, c.want) || p.View().Index != index {
				t.Errorf("got %v and %d writes, want %v and none", p.requests, p.View().Index-index, c.want)
			}
		})
	}
}

func TestSiteIsRequestedAfterItsTasksChange(t *testing.T) {
	for _, service := range []string{"app/web", "edge/proxy"} {
		p := newPolledSite(t)
		p.SetAnswer("500", "edge/proxy")
		p.do("restart "+service, "")
		p.expect(30*time.Second, "down")
	}
}

func TestCertificateWarningUndoesNothingAndCanBeAccepted(t *testing.T) {
	p := newPolledSite(t)
	p.certificate.MatchesHost = false
	p.push(stackEdits{"edge": proxyOn("n1", "env.CALLS=app/web env.NEW=1")}, time.Second)
	p.expect(10*time.Second, "mismatched")
	changes, _ := operate.AcceptAnswers(p.View(), "edge")
	p.Put(changes...)
	p.expect(11*time.Minute, "")

	p.push(stackEdits{"app": appOn("n1", "on-80:1", "env.HOST=never-matched.test")}, time.Second)
	p.expect(11*time.Minute, "")
}

func TestSiteThatFailedBeforeStaysOutOfLaterDeployments(t *testing.T) {
	p := newPolledSite(t)
	p.SetAnswer("500", "db/web")
	p.expect(7*time.Minute, "down")
	p.push(stackEdits{"app": polledApp("on-80:2")}, time.Second)
	p.push(stackEdits{"app": polledApp("on-80:3")}, time.Second)
	p.expect(time.Minute, "down")
}

func TestRepairInheritsTheSitesThatWorked(t *testing.T) {
	app := func(image string) stackEdits { return stackEdits{"app": "web " + image + " route=80 volume=data"} }
	m := newMachineSite(t, app("on-80:1"))
	for _, image := range []string{"on-80:2", "on-80:3"} {
		m.push(app(image+" env.ANSWER=500"), 2*time.Minute)
		m.requireFailures("app Stalled")
	}
	m.push(app("on-80:4"), time.Minute)
	m.requireFailures("")
}

func TestSiteThatDroppedLocalhostBeforeACommitIsAWarning(t *testing.T) {
	p := &polledSite{machineSite: newMachineSite(t, stackEdits{"app": "web on-80:1 port=80:80"})}
	p.SetAnswer(state.AnswerDropped, "app/web")
	p.push(stackEdits{"app": "web on-80:2 port=80:80"}, time.Second)
	p.expect(2*time.Minute, "doubted")
}

func TestNewSiteBehindAProxy(t *testing.T) {
	for name, c := range map[string]struct{ app, crashes, want string }{
		"only WebSockets":         {"on-80:1 env.ANSWER=dropped", "", ""},
		"its port opens after 22": {"on-22-ex80:1 env.ANSWER=refused", "", "app open"},
		"a wrong port":            {"on-22:1 env.ANSWER=refused", "", "app Stalled"},
		"a late crash":            {"on-80:1 env.ANSWER=503", "app/web", "app open"},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachineSite(t, stackEdits{"edge": proxyOn("n1", "env.CALLS=app/web")})
			m.push(stackEdits{"app": appOn("n1", c.app, "env.HOST=app.test")}, 15*time.Second)
			if m.Crashes = c.crashes; c.crashes != "" {
				m.SetAnswer(state.AnswerNoRoute, "edge/proxy")
			}
			m.SettleFor(time.Minute, false)
			m.requireFailures(c.want)
		})
	}
}

func TestSiteThatItsProxyRefusesNamesTheProxysLog(t *testing.T) {
	p := newPolledSite(t)
	p.push(stackEdits{"app": polledApp("on-80:1 env.NEW=1")}, time.Second)
	p.SetAnswer(state.AnswerNoRoute, "edge/proxy")
	p.SettleFor(2*time.Minute, false)
	status, _ := status.OfStack(p.View(), "app")
	if why := status.Outcome.Reason; !strings.Contains(why.Message, "logs edge`") || why.Task("app") != "" {
		t.Errorf("got %+v", why)
	}
}
