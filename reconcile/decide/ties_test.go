package decide_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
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
func pushAndWatch(w *world.World, text string, observe func()) {
	in := w.ReadRevision("apps", text)
	source, _ := w.View().Sources.Get("apps")
	source.Value.Approved = in.Bundle.Revision.Commit
	w.Put(state.Set("apps", source.Value))
	w.Propose(accept.Revision(w.View(), in))
	observe()
	for i, idle := 0, 0; (idle < 12 || idle < 25 && w.Checker != nil) && i < 150; i++ {
		entry := w.Entry
		w.Now = w.Now.Add(time.Second)
		w.Propose(w.Decide())
		if w.Entry > entry {
			observe()
		}
		w.Nodes()
		w.CheckSites()
		w.CheckSites()
		idle++
		if w.Entry > entry {
			observe()
			idle = 0
		}
		if i%7 == 0 { // as after a change of leader or policy
			w.Propose(accept.Revision(w.View(), in))
		}
	}
}

// isProxyServed reports whether the proxy has a ready task, and what each such task calls answers.
func isProxyServed(w *world.World) bool {
	for _, s := range w.Endpoints() {
		if s.Key == "proxy/nginx" {
			ready := endpoints.Ready(s.Tasks)
			return len(ready) > 0 && !slices.ContainsFunc(ready, func(t endpoints.Task) bool {
				name, _, _ := strings.Cut(t.Manifest.Main().Env["TO"], ":")
				return w.Behind(w.AddressOf(name)) == ""
			})
		}
	}
	return false
}

// summary lists the outcome of each stack of the site, and the services that run.
func summary(w *world.World) string {
	var parts []string
	for _, st := range status.All(w.View()) {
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
		if w.View().Stacks.Ref(st.Name).Value.Wanted.Removal() {
			outcome = "Kept"
		}
		parts = append(parts, fmt.Sprint(st.Name, " ", outcome, " ", running))
	}
	return strings.Join(parts, ", ")
}

func checkOneWriter(w *world.World) {
	var writers []string
	for id, e := range w.View().Tasks.All() {
		r, _ := w.View().Reports.Get(id)
		mayRun := e.Value.Desired == state.DesiredRun || e.Value.Desired == state.DesiredStop && r.Value.Running()
		if mayRun && len(w.View().ServiceSpec(e.Value.Spec).Main().Mounts) > 0 {
			writers = append(writers, id)
		}
	}
	if len(writers) > 1 {
		w.T.Fatalf("%v write to the same data", writers)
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
				w := world.ForPlans(t)
				w.Gates = true
				w.DefersIndexCheck = true
				w.Checker = &sites.Checker{}
				pushAndWatch(w, site(c.before...), func() {})
				atFirst := summary(w)
				push := func(stacks []string, want string) {
					t.Helper()
					wasDown := false
					pushAndWatch(w, site(stacks...), func() {
						checkOneWriter(w)
						wasDown = wasDown || !isProxyServed(w)
					})
					mayStayDown := strings.Contains(want, "Kept []")
					if got := summary(w); got != want || wasDown && !c.mayInterrupt || !isProxyServed(w) && !mayStayDown {
						t.Fatalf("got  %s\nwant %s\nwas down: %t", got, want, wasDown)
					}
					w.CheckIndexIfDue(name)
				}
				if ending != "no mistake" {
					push(c.broken, c.afterFailure)
				}
				if ending == "revert" {
					push(c.before, atFirst)
				} else {
					push(c.repaired, c.afterRepair)
				}
				for name, e := range w.View().Stacks.All() {
					if st, _ := status.OfStack(w.View(), name); !st.Ready || e.Value.Ties != nil {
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
			w := world.ForPlans(t)
			w.DefersIndexCheck = true
			pushAndWatch(w, site(c.commits[0]), func() {})
			addr, hadGap := w.AddressOf("app"), false
			for _, commit := range c.commits[1:] {
				pushAndWatch(w, site(commit), func() { hadGap = hadGap || w.Behind(addr) == "" })
			}
			if got := w.Behind(addr); got != c.heir || hadGap != c.hasGap {
				t.Errorf("%s leads to %q; it had a gap: %t", addr, got, hadGap)
			}
		})
	}
}

func TestStopEndsAKeptService(t *testing.T) {
	w := world.ForPlans(t)
	w.Checker = &sites.Checker{}
	pushAndWatch(w, site("shop\n app on-8000:1 NET", proxyTo("on-80:1", "app")), func() {})
	pushAndWatch(w, site("shop\n web on-8000:1 NET", proxyTo("crash:1", "web")), func() {})
	if why := w.OutcomeOf("shop").Reason.Message; !strings.Contains(why, "shop/app is kept") || !strings.Contains(why, "proxy") {
		t.Errorf("the reason is %q", why)
	}
	w.Put(state.Holds.Set(state.HoldName("shop", "user"), state.Hold{Targets: []state.HoldTarget{{Service: "app"}}}))
	w.SettleFor(time.Minute, false)
	if got, want := summary(w), "proxy RolledBack [nginx], shop Deployed [web]"; got != want {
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
			w := world.ForPlans(t)
			w.Gates = true
			pushAndWatch(w, site(fmt.Sprintf(stacks, 1)), func() {})
			var order []string
			pushAndWatch(w, site(fmt.Sprintf(stacks, 2)), func() {
				for id, e := range w.View().Tasks.All() {
					r, _ := w.View().Reports.Get(id)
					isNew := w.View().ServiceSpec(e.Value.Spec).Main().Env["V"] == "2"
					hasBegun := e.Value.Desired == state.DesiredRun && (e.Value.Service != "db" || r.Value.Ready())
					if isNew && hasBegun && !slices.Contains(order, e.Value.Service) {
						order = append(order, e.Value.Service)
					}
				}
			})
			if got := strings.Join(order, " "); got != "db migrate app" || w.OutcomeOf("shop").Kind != state.Deployed {
				t.Errorf("the order is %s, and the site %s", got, summary(w))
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
		w := world.ForPlans(t)
		pushAndWatch(w, site(fmt.Sprintf(stacks, 1, 1)), func() {})
		w.Put(state.Holds.Set(c.hold, state.Hold{Reason: state.Reason{ID: c.why}}))
		pushAndWatch(w, site(fmt.Sprintf(stacks, c.database, 2)), func() {})
		if waits := w.OutcomeOf("shop").Kind == ""; waits != c.waits {
			t.Errorf("%+v: the site is %s", c, summary(w))
		}
		e, _ := state.Holds.Get(w.View(), c.hold)
		w.Put(state.Holds.Delete(c.hold, e.Version))
		pushAndWatch(w, site(fmt.Sprintf(stacks, c.database, 2)), func() {})
		if w.OutcomeOf("shop").Kind != state.Deployed {
			t.Errorf("%+v: after the hold, the site is %s", c, summary(w))
		}
	}
}

func TestMovedStopFirstServiceNeverRunsTwice(t *testing.T) {
	w := world.ForPlans(t)
	pushAndWatch(w, site("shop\n cron cron:1"), func() {})
	if plan := w.Forecast(site("mall\n cron cron:1")); !strings.Contains(plan, forecast.ReasonDowntime) {
		t.Errorf("the plan is\n%s", plan)
	}
	pushAndWatch(w, site("mall\n cron cron:1"), func() {
		old, _ := w.View().Reports.Get("shop/cron.1.1")
		if next, _ := w.View().Reports.Get("mall/cron.1.1"); old.Value.Running() && next.Value.Running() {
			t.Fatal("both run")
		}
	})
	if got := summary(w); got != "mall Deployed [cron]" {
		t.Error(got)
	}
}

func TestRetryOfTheCulpritResumesTheCommit(t *testing.T) {
	w := world.ForPlans(t)
	w.Checker = &sites.Checker{}
	pushAndWatch(w, site("shop\n a a:1\n app on-8000:1 NET bind=/srv"), func() {})
	broken := site("shop\n a crash:2", "mall\n app on-8000:1 NET bind=/srv")
	pushAndWatch(w, broken, func() {})
	if st, _ := status.OfStack(w.View(), "mall"); st.StoppedBy != "shop" {
		t.Fatalf("mall is stopped by %q", st.StoppedBy)
	}
	r, err := operate.Retry(w.View(), operate.RetryRequest{Stack: "shop"}, w.Now)
	if err != nil {
		t.Fatal(err)
	}
	w.Put(r.Changes...)
	hasResumed := false
	pushAndWatch(w, broken, func() {
		checkOneWriter(w)
		hasResumed = hasResumed || w.View().Services.Has("mall/app")
	})
	if got := summary(w); got != "mall RolledBack [], shop RolledBack [a app]" || !hasResumed {
		t.Errorf("%s; resumed: %t", got, hasResumed)
	}
}

func TestRenamedCallerWaitsForItsRenamedCallee(t *testing.T) {
	const web = "\n web on-80:1 NET port=8080:80 env.TO=%s:8000"
	w := world.ForPlans(t)
	w.Checker = &sites.Checker{}
	pushAndWatch(w, site("api\n api on-8000:1 NET", "shop"+fmt.Sprintf(web, "api")), func() {})
	pushAndWatch(w, site("svc\n core crash:1 NET", "store"+fmt.Sprintf(web, "core")), func() {
		if got := answerAt(w, 8080); got != "shop/web" {
			t.Fatalf("%q answers", got)
		}
	})
	if got, want := summary(w), "api Kept [api], shop Kept [web], store RolledBack [], svc Stalled []"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestRenamesNeedNoBudget(t *testing.T) {
	const stacks = "%s\n web web:1\n migrate done:1 job anonymous=/data\n%s\n api api:1"
	w := world.ForPlans(t)
	w.DeployRevision("apps", fmt.Sprintf(stacks, "shop", "back"))
	if plan := w.Forecast(fmt.Sprintf(stacks, "mall", "core")); strings.Contains(plan, "wait ") {
		t.Error(plan)
	}
}

func TestRepairAnnouncesTheDowntimeOfTheMoveThatItResumes(t *testing.T) {
	const db = "%s\n db db:1 NET bind=/srv"
	const app = "shop%s\n app on-80:1 NET env.TO=%s:5432"
	moved := strings.Replace(fmt.Sprintf(db, "own"), "db db:1", "pg db:1", 1)
	w := world.ForPlans(t)
	pushAndWatch(w, site(fmt.Sprintf(db, "data"), fmt.Sprintf(app, "", "db")), func() {})
	pushAndWatch(w, site(moved, fmt.Sprintf(app, " deny", "pg")), func() {})
	if plan := w.Forecast(site(moved, fmt.Sprintf(app, "", "pg"))); !strings.Contains(plan, forecast.ReasonDowntime) {
		t.Errorf("the site is %s, and the plan\n%s", summary(w), plan)
	}
}

func TestWorkloadRenamedBehindItsServiceWaitsForNoOtherStack(t *testing.T) {
	w := world.ForPlans(t)
	for _, text := range []string{"shop\n old web:1 NET\nblog\n www www:1 NET", "shop\n new web:1 NET\nblog\n www crash:1 NET"} {
		in := w.ReadRevision("apps", site(text))
		shop := slices.IndexFunc(in.Bundle.Stacks, func(s manifest.Stack) bool { return s.Name == "shop" })
		world.Selecting(0, "api")(&in.Bundle.Stacks[shop])
		w.Accept(in)
		w.Settle(false)
	}
	if got, want := summary(w), "blog RolledBack [www], shop Deployed [new]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestRevertLeavesAKeptPortOpen(t *testing.T) {
	t.Parallel()
	const api, shop = "api\n api on-80:1 NET", "shop\n app on-80:1 NET"
	before := site("edge\n proxy on-80:1 NET port=80:80 port=81:80", api, shop)
	w := world.ForPlans(t)
	w.Gates = true
	pushAndWatch(w, before, func() {})
	observe := func() {
		if answerAt(w, 80) == "" {
			t.Fatalf("port 80 is closed: %s", summary(w))
		}
	}
	pushAndWatch(w, site("edge\n proxy on-80:1 NET", api+" port=81:80", "shop\n app crash:1 NET port=80:80"), observe)
	pushAndWatch(w, before, observe)
	if got := summary(w); strings.Count(got, "Deployed") != 3 {
		t.Error(got)
	}
}

func TestRenamedServiceWithDataKeepsItsHostname(t *testing.T) {
	w, run := world.ThreeNodes(t)
	for i, c := range []struct{ key, want string }{
		{"shop/rabbit", ""}, {"shop/broker", "rabbit-1"}, {"mall/mq", "rabbit-1"}, {"mall/rabbit", ""},
	} {
		stack, name, _ := strings.Cut(c.key, "/")
		run(fmt.Sprintf("commit c%d", i), fmt.Sprintf("%s volume=data@rows\n  %s mq:1 volume=data\n  web%d web:1", stack, name, i)+world.IdleStacks)
		run("settle", "")
		run("restart "+c.key, "")
		run("settle", "")
		var got []string
		for _, task := range w.View().Tasks.Below(stack + "/") {
			got = append(got, task.Value.Hostname)
		}
		if !slices.Equal(got, []string{c.want, ""}) {
			t.Errorf("%s and its neighbor have the host names %q, want %q", c.key, got, c.want)
		}
	}
}
