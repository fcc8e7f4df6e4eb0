package sites_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

func statusOf(w *world.World, stack string) status.StackStatus {
	status, _ := status.OfStack(w.View(), stack)
	return status
}

// relabel deploys the stacks with one more label on the first service of the first one.
func (m *machineSite) relabel(key, value string) {
	in := m.edit(nil)
	in.Bundle.Stacks[0].Services[0].Main().Labels[key] = value
	m.Accept(in)
}

func TestOnlyAnUpdateThatASiteNeedsGoesBack(t *testing.T) {
	const net = " net=site@site"
	const photos, store = "photos on-80:1 route=80" + net, "pg on-5432:1" + net
	for name, c := range map[string]struct {
		words, env string // of the blog
		updated    []string
		want       string
	}{
		"a neighbor":             {"", "", []string{"photos"}, "photos Stalled"},
		"an unnamed database":    {"", "", []string{"store"}, "store Stalled"},
		"its database":           {"", " env.DB=pg", []string{"store"}, "store RolledBack"},
		"a dependency":           {"after=photos | ", "", []string{"photos"}, "photos RolledBack"},
		"a named service":        {"", " env.API=http://photos", []string{"photos"}, "photos RolledBack"},
		"a word":                 {"", " env.THEME=photos", []string{"photos"}, "photos Stalled"},
		"the database of an API": {"", " env.API=api:80", []string{"store"}, "store RolledBack"},
		"a name of its own":      {"", " env.API=api:80; api on-80:1" + net, []string{"api"}, "api Stalled"},
		"one of two":             {"", " env.DB=pg", []string{"photos", "store"}, "photos Stalled, store RolledBack"},
	} {
		t.Run(name, func(t *testing.T) {
			stacks := stackEdits{
				"blog": c.words + "web on-80:1 route=80" + net + c.env, "photos": photos, "store": store,
				"api": "api on-80:1 env.DB_HOST=pg" + net,
			}
			m := newMachineSite(t, stacks)
			edits := stackEdits{}
			for _, stack := range c.updated {
				edits[stack] = stacks[stack] + " env.NEW=1"
			}
			m.push(edits, time.Second)
			m.SetAnswer(state.AnswerTimeout, "blog/web")
			m.SettleFor(3*time.Minute, false)
			for _, stack := range c.updated {
				status := statusOf(m.World, stack)
				isKept := strings.Contains(c.want, stack+" Stalled")
				if (status.Outcome.Reason.ID == "site.awaited") != isKept {
					t.Errorf("%s: %+v", stack, status.Outcome)
				}
			}
			clear(m.Answers)
			m.SettleFor(2*time.Minute, false)
			isStall := func(failure string) bool { return strings.HasSuffix(failure, "Stalled") }
			m.requireFailures(strings.Join(slices.DeleteFunc(strings.Split(c.want, ", "), isStall), ", "))
		})
	}
}

func TestNeedDoesNotPassThroughTheProxy(t *testing.T) {
	for name, c := range map[string]struct {
		failing []string
		want    string
	}{
		"the task hangs":         {[]string{"blog/web", "edge/proxy"}, ""},
		"the task still answers": {[]string{"edge/proxy"}, "login RolledBack"},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachineSite(t, stackEdits{
				"edge":  "after=login | " + proxyOn("n1", "env.AUTH=http://web.login"),
				"blog":  "after=edge | " + appOn("n1", "on-80:1", "env.HOST=blog.test"),
				"login": appOn("n1", "on-80:1", ""),
			})
			m.push(stackEdits{"login": appOn("n1", "on-80:2", "")}, time.Second)
			m.SetAnswer("500", c.failing...)
			m.SettleFor(3*time.Minute, false)
			clear(m.Answers)
			m.SettleFor(2*time.Minute, false)
			m.requireFailures(c.want)
		})
	}
}

func TestNeededUpdateGoesBackAndTheOtherIsDeployed(t *testing.T) {
	w, run := idleSite(t)
	run("commit c2", siteStacks(map[string]string{"api": "on-80:2 env.ANSWER=500", "wiki": "on-80:2"}))
	for range 60 {
		if w.SettleFor(time.Second, false); strings.Contains(w.Failures(), "Stalled") {
			t.Fatalf("got %q", w.Failures())
		}
	}
	if got := w.Failures(); got != "api RolledBack" {
		t.Errorf("got %q", got)
	}
}

func TestEachSiteIsWatchedOrSaysWhyNot(t *testing.T) {
	answer := func(a state.SiteAnswer) func(*polledSite) {
		return func(p *polledSite) {
			p.SetAnswer(a, "edge/proxy", "app/web")
			p.push(stackEdits{"app": appOn("n1", "on-80:1", "env.HOST=new.test")}, time.Minute)
		}
	}
	for name, c := range map[string]struct {
		prepare func(*polledSite)
		want    string // part of the reason
	}{
		"a page":            {func(*polledSite) {}, ""},
		"the proxy's login": {func(p *polledSite) { p.SetAnswer("401", "edge/proxy") }, ""},
		"its own login":     {answer("401"), "x-gitops.check"},
		"forbidden":         {answer("403"), "x-gitops.check"},
		"no first page":     {answer("404"), ""},
		"only POST":         {answer("405"), ""},
		"Sablier":           {func(p *polledSite) { p.relabel("sablier.enable", "true") }, "Sablier"},
		"stopped":           {func(p *polledSite) { p.hold("app", "user", "service.stopped") }, "stopped"},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPolledSite(t)
			c.prepare(p)
			p.expect(15*time.Minute, "")
			for _, site := range statusOf(p.World, "app").Sites {
				if !strings.Contains(site.NotWatched, c.want) || c.want == "" && site.NotWatched != "" {
					t.Errorf("got %+v", site)
				}
			}
			clear(p.requests)
			p.SetAnswer("500", "app/web")
			if c.want == "" {
				p.expect(7*time.Minute, "down")
			} else if p.expect(time.Hour, ""); p.requests["app poll"]+p.requests["edge poll"]+p.requests["app "] > 0 {
				t.Errorf("got %v", p.requests)
			}
		})
	}
}

func TestDeploymentChecksAServiceOfSablier(t *testing.T) {
	p := newPolledSite(t)
	p.stacks["app"] = polledApp("on-80:1 env.ANSWER=500")
	p.relabel("sablier.enable", "true")
	p.SettleFor(2*time.Minute, false)
	p.requireFailures("app RolledBack")
}

func TestPortThatOpensLateIsRequested(t *testing.T) {
	for answer, want := range map[state.SiteAnswer]string{"200": "", "500": "down"} {
		p := &polledSite{machineSite: newMachineSite(t, stackEdits{"app": "web on-22:1 port=22:22 port=8000:8000"})}
		if site := statusOf(p.World, "app").Sites[0]; !strings.Contains(site.NotWatched, "port") {
			t.Errorf("while it is closed: %+v", site)
		}
		p.SetAnswer(answer, "app/web")
		p.Sockets = map[string]string{"app/web": "on-22-8000"}
		p.expect(20*time.Second, want)
		if site := statusOf(p.World, "app").Sites[0]; site.Answer != answer || site.NotWatched != "" {
			t.Errorf("got %+v", site)
		}
	}
}

// hungProxySite has the hosts a.test and following behind one proxy.
func hungProxySite(t *testing.T, hosts int) *machineSite {
	stacks := stackEdits{"edge": proxyOn("n1", "")}
	for _, name := range "abc"[:hosts] {
		stacks[string(name)] = appOn("n1", "on-80:1", fmt.Sprintf("env.HOST=%c.test", name))
	}
	return newMachineSite(t, stacks)
}

func TestHungProxyIsFoundBeforeItsFirstSiteIsReported(t *testing.T) {
	for name, c := range map[string]struct {
		hosts   int
		answer  state.SiteAnswer
		failing []string
		only    string // the stack whose host fails, if the others work
		want    bool
	}{
		"three hosts":          {3, state.AnswerTimeout, []string{"edge/proxy"}, "", true},
		"one host":             {1, state.AnswerTimeout, []string{"edge/proxy"}, "", true},
		"no listener":          {3, state.AnswerRefused, []string{"edge/proxy"}, "", true},
		"all give 502":         {3, "502", []string{"edge/proxy"}, "", false},
		"the task hangs":       {1, state.AnswerTimeout, []string{"edge/proxy", "a/web"}, "", false},
		"another host answers": {3, state.AnswerTimeout, []string{"edge/proxy"}, "a", false},
	} {
		t.Run(name, func(t *testing.T) {
			m := hungProxySite(t, c.hosts)
			m.OnRequest = func(id string, _ state.Task, _ sites.Mode) {
				if _, isFailing := state.Sites.Get(m.View(), c.only+"/"+id); c.only != "" && !isFailing {
					m.Checker.Receive(id, "200")
				}
			}
			m.SetAnswer(c.answer, c.failing...)
			isReported := false
			for range 7 * 60 {
				m.SettleFor(time.Second, false)
				for _, e := range state.Sites.All(m.View()) {
					if site := e.Value; site.IsDown && site.Proxy != "" {
						isReported = true
						if site.IsProxyHung != c.want {
							t.Fatalf("got %+v", site)
						}
					}
				}
			}
			if !isReported {
				t.Error("no site is down")
			}
		})
	}
}

func TestEachProxyIsEvaluatedAlone(t *testing.T) {
	m := newMachineSite(t, stackEdits{
		"edge1": proxyOn("n1", ""), "a": appOn("n1", "on-80:1", "env.HOST=a.test"),
		"edge2": proxyOn("n2", ""), "b": appOn("n2", "on-80:1", "env.HOST=b.test"),
	})
	m.SetAnswer(state.AnswerTimeout, "edge1/proxy")
	m.SettleFor(12*time.Minute, false)
	for stack, want := range map[string]bool{"a": true, "b": false} {
		if sites := statusOf(m.World, stack).Sites; sites[1].IsProxyHung != want {
			t.Errorf("got %+v", sites)
		}
	}
}

func TestStoppedDatabaseIsNamedByItsClients(t *testing.T) {
	const net = " net=site@site"
	m := newMachineSite(t, stackEdits{
		"blog": "web on-80:1 route=80 env.DB_HOST=pg" + net, "wiki": "web on-80:1 route=80" + net,
		"shop": "web on-80:1 route=80 env.API=http://api" + net, "api": "api on-80:1 env.DB_HOST=pg" + net,
		"store": "pg postgres:15" + net,
	})
	m.Put(state.Holds.Set(state.HoldName("store", "user"), state.Hold{Reason: state.Reason{ID: "service.stopped"}}))
	m.SetAnswer("500", "blog/web", "wiki/web", "shop/web")
	m.SettleFor(7*time.Minute, false)
	got := map[string]string{}
	for _, stack := range []string{"blog", "shop", "wiki"} {
		got[stack] = statusOf(m.World, stack).StoppedNeed
	}
	if want := map[string]string{"blog": "store/pg", "shop": "store/pg", "wiki": ""}; !maps.Equal(got, want) {
		t.Errorf("got %v", got)
	}
}

func TestStoppedDependencyIsNamedWithoutASetting(t *testing.T) {
	m := newMachineSite(t, stackEdits{"blog": "after=store | web on-80:1 route=80", "store": "pg postgres:15"})
	m.Put(state.Holds.Set(state.HoldName("store", "user"), state.Hold{Reason: state.Reason{ID: "service.stopped"}}))
	m.SetAnswer("500", "blog/web")
	if m.SettleFor(7*time.Minute, false); statusOf(m.World, "blog").StoppedNeed != "store/pg" {
		t.Errorf("got %+v", statusOf(m.World, "blog"))
	}
}

func TestCertificateBecomesAnError(t *testing.T) {
	p := newPolledSite(t)
	isError := func() bool {
		return slices.ContainsFunc(statusOf(p.World, "app").Sites, state.Site.HasCertificateError)
	}
	p.certificate.MatchesHost = false
	p.Checker.Demand("", p.Now)
	if p.expect(110*time.Second, "mismatched"); isError() {
		t.Error("a starting proxy may serve its default certificate")
	}
	if p.expect(15*time.Second, "mismatched"); !isError() {
		t.Error("the mismatch has lasted for two minutes")
	}
	p.renew(90*day, 5*time.Minute)
	if p.expect(2*time.Minute, "expiring"); isError() {
		t.Error("it is still valid")
	}
	p.renew(90*day, -time.Second)
	p.push(stackEdits{"app": polledApp("on-80:2")}, time.Minute)
	if p.expect(time.Minute, "expired"); !isError() {
		t.Error("it has expired")
	}
	changes, _ := operate.AcceptAnswers(p.View(), "app")
	p.Put(changes...)
	if p.expect(11*time.Minute, ""); isError() {
		t.Error("it was accepted")
	}
}

func TestSiteThatIsDownGetsEverFewerRequests(t *testing.T) {
	p := &polledSite{machineSite: newMachineSite(t, stackEdits{"app": "web on-80:1 port=80:80"})}
	p.SetAnswer("503", "app/web")
	p.Checker.Demand("", p.Now)
	p.expect(30*time.Second, "down")
	requests := 0
	p.OnRequest = func(string, state.Task, sites.Mode) { requests++ }
	if p.expect(10*time.Minute, "down"); requests < 10 || requests > 20 {
		t.Errorf("got %d requests in ten minutes", requests)
	}
}

func TestProxysOwn404IsNoWarningWhileItStartsAndEndsWithItsCause(t *testing.T) {
	p := &polledSite{machineSite: newMachineSite(t, stackEdits{"db": appOn("n1", "on-5432:1", "")})}
	p.SetAnswer(state.AnswerNoRoute, "edge/proxy")
	p.push(stackEdits{"edge": proxyOn("n1", ""), "app": polledApp("on-80:1")}, time.Second)
	p.expect(20*time.Second, "")
	p.expect(time.Hour, "doubted")
	clear(p.Answers)
	p.expect(61*time.Second, "")
}

func TestNewSiteWithAWrongPortNamesTheOpenOne(t *testing.T) {
	m := newMachineSite(t, stackEdits{"edge": proxyOn("n1", "env.CALLS=app/web")})
	m.push(stackEdits{"app": appOn("n1", "on-22:1 env.ANSWER=refused", "env.HOST=app.test")}, 2*time.Minute)
	for _, site := range statusOf(m.World, "app").Sites {
		if !strings.Contains(site.Describe(), "listens on 22") {
			t.Errorf("got %q", site.Describe())
		}
	}
}
