package decide_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/accept/forecast"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// site expands a revision in which NET joins a shared network, and adds stacks for the prune budget.
func site(stacks ...string) string {
	return strings.ReplaceAll(strings.Join(stacks, "\n"), "NET", "net=n@shared order=start-first") + otherStacks
}

// proxyTo returns a stack that calls a name.
func proxyTo(image, name string) string {
	return fmt.Sprintf("proxy\n nginx %s NET port=80:80 env.TO=%s:8000", image, name)
}

// pushAndWatch accepts an approved revision, and calls a function after each change until the cluster is idle.
func (w *world) pushAndWatch(text string, observe func()) {
	in := w.readRevision("apps", text)
	source, _ := w.view().Sources.Get("apps")
	source.Value.Approved = in.Bundle.Revision.Commit
	w.put(state.Set("apps", source.Value))
	w.propose(accept.Revision(w.view(), in))
	observe()
	for i, idle := 0, 0; (idle < 12 || idle < 25 && w.checker != nil) && i < 150; i++ {
		entry := w.entry
		w.now = w.now.Add(time.Second)
		w.propose(w.decide())
		if w.entry > entry {
			observe()
		}
		w.nodes()
		w.checkSites()
		w.checkSites()
		idle++
		if w.entry > entry {
			observe()
			idle = 0
		}
		if i%7 == 0 { // as after a change of leader or policy
			w.propose(accept.Revision(w.view(), in))
		}
	}
}

// behind returns the service that answers at a virtual IP, or "".
func (w *world) behind(addr string) (key string) {
	for _, s := range w.endpoints() {
		if slices.Contains(s.VirtualIPs("shared"), addr) {
			if key != "" {
				w.t.Errorf("%s leads to %s and %s", addr, key, s.Key)
			}
			if len(endpoints.Ready(s.Tasks)) > 0 {
				key = s.Key
			}
		}
	}
	return key
}

// addressOf returns the address that a lookup of a name gives, or "".
func (w *world) addressOf(name string) string {
	for _, s := range w.endpoints() {
		for _, ip := range s.NamedVIPs {
			if ip.Name == name && name != s.Manifest.Name {
				return ip.Addr
			}
		}
		if s.Manifest.Name == name {
			return s.VIPs["shared"]
		}
	}
	return ""
}

// isProxyServed reports whether the proxy has a ready task, and what each such task calls answers.
func (w *world) isProxyServed() bool {
	for _, s := range w.endpoints() {
		if s.Key == "proxy/nginx" {
			ready := endpoints.Ready(s.Tasks)
			return len(ready) > 0 && !slices.ContainsFunc(ready, func(t endpoints.Task) bool {
				name, _, _ := strings.Cut(t.Manifest.Main().Env["TO"], ":")
				return w.behind(w.addressOf(name)) == ""
			})
		}
	}
	return false
}

// summary lists the outcome of each stack of the site, and the services that run.
func (w *world) summary() string {
	var parts []string
	for _, st := range status.All(w.view()) {
		if len(st.Name) == 1 {
			continue
		}
		var running []string
		for _, svc := range st.Services {
			if svc.Ready > 0 {
				running = append(running, svc.Name)
			}
		}
		outcome := string(st.Outcome.Kind)
		if w.view().Stacks.Ref(st.Name).Value.Wanted.Removal() {
			outcome = "Kept"
		}
		parts = append(parts, fmt.Sprint(st.Name, " ", outcome, " ", running))
	}
	return strings.Join(parts, ", ")
}

func (w *world) checkOneWriter() {
	var writers []string
	for id, e := range w.view().Tasks.All() {
		r, _ := w.view().Reports.Get(id)
		mayRun := e.Value.Desired == state.DesiredRun || e.Value.Desired == state.DesiredStop && r.Value.Running()
		if mayRun && len(w.view().ServiceSpec(e.Value.Spec).Main().Mounts) > 0 {
			writers = append(writers, id)
		}
	}
	if len(writers) > 1 {
		w.t.Fatalf("%v write to the same data", writers)
	}
}

func TestCommitLandsWholeOrTheOldSiteServes(t *testing.T) {
	const app, data = " on-8000:1 NET", " bind=/srv"
	proxy := proxyTo("on-80:1", "app")
	for name, c := range map[string]struct {
		before, broken, repaired  []string
		afterFailure, afterRepair string
		mayInterrupt              bool
	}{
		"renamed service, proxy crashes": {
			before:       []string{"shop\n app" + app, proxy},
			broken:       []string{"shop\n web" + app, proxyTo("crash:1", "web")},
			repaired:     []string{"shop\n web" + app, proxyTo("on-80:1", "web")},
			afterFailure: "proxy RolledBack [nginx], shop Stalled [web app]",
			afterRepair:  "proxy Deployed [nginx], shop Deployed [web]",
		},
		"renamed service, proxy does not render": {
			before:       []string{"shop\n app" + app, proxy},
			broken:       []string{"shop\n web" + app, "proxy broken"},
			repaired:     []string{"shop\n web" + app, proxyTo("on-80:1", "web")},
			afterFailure: "proxy Deployed [nginx], shop Stalled [web app]",
			afterRepair:  "proxy Deployed [nginx], shop Deployed [web]",
		},
		"renamed service never starts": {
			before:       []string{"shop\n app" + app, proxy},
			broken:       []string{"shop\n web missing:1 NET", proxyTo("on-80:1", "web")},
			repaired:     []string{"shop\n web" + app, proxyTo("on-80:1", "web")},
			afterFailure: "proxy RolledBack [nginx], shop Stalled [app]",
			afterRepair:  "proxy Deployed [nginx], shop Deployed [web]",
		},
		"renamed service is denied": {
			before:       []string{"shop\n app" + app, proxy},
			broken:       []string{"shop deny\n web" + app, proxyTo("on-80:1", "web")},
			repaired:     []string{"shop\n web" + app, proxyTo("on-80:1", "web")},
			afterFailure: "proxy RolledBack [nginx], shop Deployed [app]",
			afterRepair:  "proxy Deployed [nginx], shop Deployed [web]",
		},
		"renamed service with data, proxy crashes": {
			before:       []string{"shop\n app" + app + data, proxy},
			broken:       []string{"shop\n web" + app + data, proxyTo("crash:1", "web")},
			repaired:     []string{"shop\n web" + app + data, proxyTo("on-80:1", "web")},
			afterFailure: "proxy RolledBack [nginx], shop RolledBack [app]",
			afterRepair:  "proxy Deployed [nginx], shop Deployed [web]",
			mayInterrupt: true,
		},
		"renamed stack crashes": {
			before:       []string{"shop\n app" + app, proxy},
			broken:       []string{"mall\n app crash:1 NET", proxy},
			repaired:     []string{"mall\n app" + app, proxy},
			afterFailure: "mall RolledBack [], proxy Deployed [nginx], shop Kept [app]",
			afterRepair:  "mall Deployed [app], proxy Deployed [nginx]",
		},
		"renamed stack with data fails, and its image is the same": {
			before:       []string{"shop\n app" + app + data + "\n jobs jobs:1 after=app", proxy},
			broken:       []string{"mall\n app" + app + data + "\n jobs crash:1 after=app", proxy},
			repaired:     []string{"mall\n app" + app + data + "\n jobs jobs:1 after=app", proxy},
			afterFailure: "mall RolledBack [], proxy Deployed [nginx], shop Kept [app jobs]",
			afterRepair:  "mall Deployed [app jobs], proxy Deployed [nginx]",
			mayInterrupt: true,
		},
		"renamed stack with data has no image": {
			before:       []string{"shop\n app" + app + data, proxy},
			broken:       []string{"mall\n app missing:1 NET" + data, proxy},
			repaired:     []string{"mall\n app" + app + data, proxy},
			afterFailure: "mall RolledBack [], proxy Deployed [nginx], shop Kept [app]",
			afterRepair:  "mall Deployed [app], proxy Deployed [nginx]",
			mayInterrupt: true,
		},
		"renamed stack may have migrated its data": {
			before:       []string{"shop\n app" + app + data, proxy},
			broken:       []string{"mall\n app crash:1 NET" + data, proxy},
			repaired:     []string{"mall\n app on-8000:2 NET" + data, proxy},
			afterFailure: "mall Stalled [], proxy Deployed [nginx], shop Kept []",
			afterRepair:  "mall Deployed [app], proxy Deployed [nginx]",
			mayInterrupt: true,
		},
		"service with data moves under another name, proxy crashes": {
			before:       []string{"shop\n a a:1\n app" + app + data, "mall\n b b:1", proxy},
			broken:       []string{"shop\n a a:1", "mall\n b b:1\n web" + app + data, proxyTo("crash:1", "web")},
			repaired:     []string{"shop\n a a:1", "mall\n b b:1\n web" + app + data, proxyTo("on-80:1", "web")},
			afterFailure: "mall RolledBack [b], proxy RolledBack [nginx], shop Stalled [a app]",
			afterRepair:  "mall Deployed [b web], proxy Deployed [nginx], shop Deployed [a]",
			mayInterrupt: true,
		},
		"service with data moves, and its old stack fails": {
			before:       []string{"shop\n a a:1\n app" + app + data, proxy},
			broken:       []string{"shop\n a crash:2", "mall\n app" + app + data, proxy},
			repaired:     []string{"shop\n a a:2", "mall\n app" + app + data, proxy},
			afterFailure: "mall RolledBack [], proxy Deployed [nginx], shop RolledBack [a app]",
			afterRepair:  "mall Deployed [app], proxy Deployed [nginx], shop Deployed [a]",
			mayInterrupt: true,
		},
		"removed stack, proxy crashes": {
			before:       []string{"shop\n app" + app, "mall\n web" + app, proxy},
			broken:       []string{"mall\n web" + app, proxyTo("crash:1", "web")},
			repaired:     []string{"mall\n web" + app, proxyTo("on-80:1", "web")},
			afterFailure: "mall Deployed [web], proxy RolledBack [nginx], shop Kept [app]",
			afterRepair:  "mall Deployed [web], proxy Deployed [nginx]",
		},
		"alias moves to a service that crashes": {
			before:       []string{"shop\n blue" + app + " alias=app", "mall\n b b:1", proxy},
			broken:       []string{"shop\n blue" + app, "mall\n b b:1\n green crash:1 NET alias=app", proxy},
			repaired:     []string{"shop\n blue" + app, "mall\n b b:1\n green" + app + " alias=app", proxy},
			afterFailure: "mall RolledBack [b], proxy Deployed [nginx], shop Stalled [blue]",
			afterRepair:  "mall Deployed [b green], proxy Deployed [nginx], shop Deployed [blue]",
		},
		"container port moves, proxy crashes": {
			before:       []string{"shop\n app" + app + " env.PORT=8000", proxy},
			broken:       []string{"shop\n app" + app + " env.PORT=9000", "proxy\n nginx crash:1 NET port=80:80 env.TO=app:9000"},
			repaired:     []string{"shop\n app" + app + " env.PORT=9000", "proxy\n nginx on-80:1 NET port=80:80 env.TO=app:9000"},
			afterFailure: "proxy RolledBack [nginx], shop RolledBack [app]",
			afterRepair:  "proxy Deployed [nginx], shop Deployed [app]",
		},
		"one of two image bumps fails": {
			before:       []string{"shop\n app" + app, "mall\n web" + app, proxy},
			broken:       []string{"shop\n app on-8000:2 NET", "mall\n web crash:2 NET", proxy},
			repaired:     []string{"shop\n app on-8000:2 NET", "mall\n web on-8000:3 NET", proxy},
			afterFailure: "mall RolledBack [web], proxy Deployed [nginx], shop Deployed [app]",
			afterRepair:  "mall Deployed [web], proxy Deployed [nginx], shop Deployed [app]",
		},
	} {
		for _, ending := range []string{"repair", "revert", "no mistake"} {
			t.Run(name+"/"+ending, func(t *testing.T) {
				t.Parallel()
				w := newPlanWorld(t)
				w.gates = true
				w.defersIndexCheck = true
				w.checker = &sites.Checker{}
				w.pushAndWatch(site(c.before...), func() {})
				atFirst := w.summary()
				push := func(stacks []string, want string) {
					t.Helper()
					wasDown := false
					w.pushAndWatch(site(stacks...), func() {
						w.checkOneWriter()
						wasDown = wasDown || !w.isProxyServed()
					})
					mayStayDown := strings.Contains(want, "Kept []")
					if got := w.summary(); got != want || wasDown && !c.mayInterrupt || !w.isProxyServed() && !mayStayDown {
						t.Fatalf("got  %s\nwant %s\nwas down: %t", got, want, wasDown)
					}
					w.checkIndexIfDue(name)
				}
				if ending != "no mistake" {
					push(c.broken, c.afterFailure)
				}
				if ending == "revert" {
					push(c.before, atFirst)
				} else {
					push(c.repaired, c.afterRepair)
				}
				for name, e := range w.view().Stacks.All() {
					if st, _ := status.OfStack(w.view(), name); !st.Ready || e.Value.Ties != nil {
						t.Errorf("%s is not done: %v, %+v", name, st.Reasons, e.Value.Ties)
					}
				}
			})
		}
	}
}

func TestAddressFollowsItsName(t *testing.T) {
	const app = "\n app on-8000:1 NET"
	for name, c := range map[string]struct {
		commits []string
		heir    string
		hasGap  bool
	}{
		"renamed stack":            {[]string{"shop" + app, "mall" + app}, "mall/app", false},
		"renamed twice":            {[]string{"shop" + app, "mall" + app, "store" + app}, "store/app", false},
		"moved service":            {[]string{"shop\n a a:1" + app, "shop\n a a:1\nmall" + app}, "mall/app", false},
		"in both for one commit":   {[]string{"shop" + app, "shop" + app + "\nmall" + app, "mall" + app}, "mall/app", false},
		"removed, and added again": {[]string{"shop" + app, "", "mall" + app}, "mall/app", true},
		"name becomes an alias":    {[]string{"shop" + app, "shop\n web on-8000:1 NET alias=app"}, "shop/web", false},
		"alias switches": {[]string{
			"shop\n blue on-8000:1 NET alias=app\n green on-8000:2 NET", "shop\n blue on-8000:1 NET\n green on-8000:2 NET alias=app",
		}, "shop/green", false},
		"unrelated namesake": {[]string{"shop" + app + "\nwiki\n app wiki:1 NET", "wiki\n app wiki:1 NET"}, "", true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newPlanWorld(t)
			w.defersIndexCheck = true
			w.pushAndWatch(site(c.commits[0]), func() {})
			addr, hadGap := w.addressOf("app"), false
			for _, commit := range c.commits[1:] {
				w.pushAndWatch(site(commit), func() { hadGap = hadGap || w.behind(addr) == "" })
			}
			if got := w.behind(addr); got != c.heir || hadGap != c.hasGap {
				t.Errorf("%s leads to %q; it had a gap: %t", addr, got, hadGap)
			}
		})
	}
}

func TestStopEndsAKeptService(t *testing.T) {
	w := newPlanWorld(t)
	w.checker = &sites.Checker{}
	w.pushAndWatch(site("shop\n app on-8000:1 NET", proxyTo("on-80:1", "app")), func() {})
	w.pushAndWatch(site("shop\n web on-8000:1 NET", proxyTo("crash:1", "web")), func() {})
	if why := w.outcomeOf("shop").Reason.Message; !strings.Contains(why, "shop/app is kept") || !strings.Contains(why, "proxy") {
		t.Errorf("the reason is %q", why)
	}
	w.put(state.Holds.Set(state.HoldName("shop", "user"), state.Hold{Targets: []state.HoldTarget{{Service: "app"}}}))
	w.settleFor(time.Minute, false)
	if got, want := w.summary(), "proxy RolledBack [nginx], shop Deployed [web]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestJobWaitsForWhatChangesWithIt(t *testing.T) {
	const db, job = "\n db db:1 net=n@shared env.V=%[1]d volume=v", "\n migrate done:1 job net=n@shared env.V=%[1]d"
	const app = "\n app app:1 net=n@shared env.V=%[1]d after=migrate:completed"
	for name, stacks := range map[string]string{
		"other stack":          "data" + db + "\nshop" + job + app,
		"only restart: no":     "data" + db + "\nshop\n migrate done:1 restart=none net=n@shared env.V=%[1]d" + app,
		"same stack":           "shop" + db + job + app,
		"hook":                 "data" + db + "\nshop pre=migrate" + job + "\n app app:1 net=n@shared env.V=%[1]d",
		"two stacks with jobs": "data" + db + "\nshop" + job + app + "\nblog" + job + app,
	} {
		t.Run(name, func(t *testing.T) {
			w := newPlanWorld(t)
			w.gates = true
			w.pushAndWatch(site(fmt.Sprintf(stacks, 1)), func() {})
			var order []string
			w.pushAndWatch(site(fmt.Sprintf(stacks, 2)), func() {
				for id, e := range w.view().Tasks.All() {
					r, _ := w.view().Reports.Get(id)
					isNew := w.view().ServiceSpec(e.Value.Spec).Main().Env["V"] == "2"
					hasBegun := e.Value.Desired == state.DesiredRun && (e.Value.Service != "db" || r.Value.Ready())
					if isNew && hasBegun && !slices.Contains(order, e.Value.Service) {
						order = append(order, e.Value.Service)
					}
				}
			})
			if got := strings.Join(order, " "); got != "db migrate app" || w.outcomeOf("shop").Kind != state.Deployed {
				t.Errorf("the order is %s, and the site %s", got, w.summary())
			}
		})
	}
}

func TestJobWaitsForAVolumeOperation(t *testing.T) {
	const stacks = "data\n db db:1 net=n@shared env.V=%d volume=v\nshop\n migrate done:1 job net=n@shared env.V=%d"
	for _, c := range []struct {
		hold, why string
		database  int
		waits     bool
	}{{"data/1", "volume.held", 1, true}, {"data/1", "volume.held", 2, true}, {"data/user", "service.stopped", 2, false}} {
		w := newPlanWorld(t)
		w.pushAndWatch(site(fmt.Sprintf(stacks, 1, 1)), func() {})
		w.put(state.Holds.Set(c.hold, state.Hold{Reason: state.Reason{ID: c.why}}))
		w.pushAndWatch(site(fmt.Sprintf(stacks, c.database, 2)), func() {})
		if waits := w.outcomeOf("shop").Kind == ""; waits != c.waits {
			t.Errorf("%+v: the site is %s", c, w.summary())
		}
		e, _ := state.Holds.Get(w.view(), c.hold)
		w.put(state.Holds.Delete(c.hold, e.Version))
		w.pushAndWatch(site(fmt.Sprintf(stacks, c.database, 2)), func() {})
		if w.outcomeOf("shop").Kind != state.Deployed {
			t.Errorf("%+v: after the hold, the site is %s", c, w.summary())
		}
	}
}

func TestMovedStopFirstServiceNeverRunsTwice(t *testing.T) {
	w := newPlanWorld(t)
	w.pushAndWatch(site("shop\n cron cron:1"), func() {})
	if plan := w.forecast(site("mall\n cron cron:1")); !strings.Contains(plan, forecast.ReasonDowntime) {
		t.Errorf("the plan is\n%s", plan)
	}
	w.pushAndWatch(site("mall\n cron cron:1"), func() {
		old, _ := w.view().Reports.Get("shop/cron.1.1")
		if next, _ := w.view().Reports.Get("mall/cron.1.1"); old.Value.Running() && next.Value.Running() {
			t.Fatal("both run")
		}
	})
	if got := w.summary(); got != "mall Deployed [cron]" {
		t.Error(got)
	}
}

func TestRetryOfTheCulpritResumesTheCommit(t *testing.T) {
	w := newPlanWorld(t)
	w.checker = &sites.Checker{}
	w.pushAndWatch(site("shop\n a a:1\n app on-8000:1 NET bind=/srv"), func() {})
	broken := site("shop\n a crash:2", "mall\n app on-8000:1 NET bind=/srv")
	w.pushAndWatch(broken, func() {})
	if st, _ := status.OfStack(w.view(), "mall"); st.StoppedBy != "shop" {
		t.Fatalf("mall is stopped by %q", st.StoppedBy)
	}
	r, err := operate.Retry(w.view(), operate.RetryRequest{Stack: "shop"}, w.now)
	if err != nil {
		t.Fatal(err)
	}
	w.put(r.Changes...)
	hasResumed := false
	w.pushAndWatch(broken, func() {
		w.checkOneWriter()
		hasResumed = hasResumed || w.view().Services.Has("mall/app")
	})
	if got := w.summary(); got != "mall RolledBack [], shop RolledBack [a app]" || !hasResumed {
		t.Errorf("%s; resumed: %t", got, hasResumed)
	}
}

func TestRenamedCallerWaitsForItsRenamedCallee(t *testing.T) {
	const web = "\n web on-80:1 NET port=8080:80 env.TO=%s:8000"
	w := newPlanWorld(t)
	w.checker = &sites.Checker{}
	w.pushAndWatch(site("api\n api on-8000:1 NET", "shop"+fmt.Sprintf(web, "api")), func() {})
	w.pushAndWatch(site("svc\n core crash:1 NET", "store"+fmt.Sprintf(web, "core")), func() {
		if got := w.answerAt(8080); got != "shop/web" {
			t.Fatalf("%q answers", got)
		}
	})
	if got, want := w.summary(), "api Kept [api], shop Kept [web], store RolledBack [], svc Stalled []"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestRenamesNeedNoBudget(t *testing.T) {
	const stacks = "%s\n web web:1\n migrate done:1 job anonymous=/data\n%s\n api api:1"
	w := newPlanWorld(t)
	w.deployRevision("apps", fmt.Sprintf(stacks, "shop", "back"))
	if plan := w.forecast(fmt.Sprintf(stacks, "mall", "core")); strings.Contains(plan, "wait ") {
		t.Error(plan)
	}
}

func TestRepairAnnouncesTheDowntimeOfTheMoveThatItResumes(t *testing.T) {
	const db = "%s\n db db:1 NET bind=/srv"
	const app = "shop%s\n app on-80:1 NET env.TO=%s:5432"
	moved := strings.Replace(fmt.Sprintf(db, "own"), "db db:1", "pg db:1", 1)
	w := newPlanWorld(t)
	w.pushAndWatch(site(fmt.Sprintf(db, "data"), fmt.Sprintf(app, "", "db")), func() {})
	w.pushAndWatch(site(moved, fmt.Sprintf(app, " deny", "pg")), func() {})
	if plan := w.forecast(site(moved, fmt.Sprintf(app, "", "pg"))); !strings.Contains(plan, forecast.ReasonDowntime) {
		t.Errorf("the site is %s, and the plan\n%s", w.summary(), plan)
	}
}

func TestWorkloadRenamedBehindItsServiceWaitsForNoOtherStack(t *testing.T) {
	w := newPlanWorld(t)
	for _, text := range []string{"shop\n old web:1 NET\nblog\n www www:1 NET", "shop\n new web:1 NET\nblog\n www crash:1 NET"} {
		in := w.readRevision("apps", site(text))
		shop := slices.IndexFunc(in.Bundle.Stacks, func(s manifest.Stack) bool { return s.Name == "shop" })
		selecting(0, "api")(&in.Bundle.Stacks[shop])
		w.accept(in)
		w.settle(false)
	}
	if got, want := w.summary(), "blog RolledBack [www], shop Deployed [new]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestRevertLeavesAKeptPortOpen(t *testing.T) {
	t.Parallel()
	const api, shop = "api\n api on-80:1 NET", "shop\n app on-80:1 NET"
	before := site("edge\n proxy on-80:1 NET port=80:80 port=81:80", api, shop)
	w := newPlanWorld(t)
	w.gates = true
	w.pushAndWatch(before, func() {})
	observe := func() {
		if w.answerAt(80) == "" {
			t.Fatalf("port 80 is closed: %s", w.summary())
		}
	}
	w.pushAndWatch(site("edge\n proxy on-80:1 NET", api+" port=81:80", "shop\n app crash:1 NET port=80:80"), observe)
	w.pushAndWatch(before, observe)
	if got := w.summary(); strings.Count(got, "Deployed") != 3 {
		t.Error(got)
	}
}

func TestRenamedServiceWithDataKeepsItsHostname(t *testing.T) {
	w, run := threeNodes(t)
	for i, c := range []struct{ key, want string }{
		{"shop/rabbit", ""}, {"shop/broker", "rabbit-1"}, {"mall/mq", "rabbit-1"}, {"mall/rabbit", ""},
	} {
		stack, name, _ := strings.Cut(c.key, "/")
		run(fmt.Sprintf("commit c%d", i), fmt.Sprintf("%s volume=data@rows\n  %s mq:1 volume=data\n  web%d web:1", stack, name, i)+idleStacks)
		run("settle", "")
		run("restart "+c.key, "")
		run("settle", "")
		var got []string
		for _, task := range w.view().Tasks.Below(stack + "/") {
			got = append(got, task.Value.Hostname)
		}
		if !slices.Equal(got, []string{c.want, ""}) {
			t.Errorf("%s and its neighbor have the host names %q, want %q", c.key, got, c.want)
		}
	}
}
