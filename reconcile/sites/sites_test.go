package sites_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// siteStacks returns stacks on one network. Each has one service, with the image and the words that edits give it.
func siteStacks(edits map[string]string) (text string) {
	const shop = "route env.CALLS=api/web env.API=http://web.api env.NEWS=http://web.blog"
	for _, s := range [][2]string{{"blog", "route"}, {"shop", shop}, {"api", ""}, {"wiki", "route volume=data"}} {
		text += fmt.Sprintf("%s\n  web %s net=site@site %s\n", s[0], cmp.Or(edits[s[0]], "on-80:1"), strings.Replace(s[1], "route", "route=80", 1))
	}
	return text + edits["new"]
}

func idleSite(t *testing.T) (*world.World, func(line, input string) string) {
	w, run := world.ThreeNodes(t)
	w.Checker = &sites.Checker{}
	run("commit c1", siteStacks(nil))
	w.SettleFor(time.Minute, false)
	return w, run
}

func TestIdleSitesDecideDeployments(t *testing.T) {
	const bump, bad = "on-80:2", "on-80:2 env.ANSWER=500"
	type edits = map[string]string
	for name, c := range map[string]struct {
		failing string // before the commit
		edits   edits
		within  time.Duration
		want    string
	}{
		"correct bumps":                {"", edits{"blog": bump, "shop": bump, "api": bump, "wiki": bump}, 6 * time.Second, ""},
		"one bad bump":                 {"", edits{"blog": bad, "shop": bump, "api": bump, "wiki": bump}, 25 * time.Second, "blog RolledBack"},
		"one bad bump on data":         {"", edits{"blog": bump, "api": bump, "wiki": bad}, time.Minute, "wiki Stalled"},
		"errors of a migration":        {"", edits{"wiki": bad}, 40 * time.Second, "wiki open"},
		"a crash on data":              {"", edits{"blog": bump, "wiki": "crash:2"}, time.Minute, "wiki Stalled"},
		"a backend":                    {"", edits{"api": bad}, 35 * time.Second, "api RolledBack"},
		"a backend and its caller":     {"", edits{"api": bad, "shop": bump}, time.Minute, "api RolledBack, shop RolledBack"},
		"two candidates":               {"", edits{"api": bad, "blog": bump}, time.Minute, "api Stalled, blog Stalled"},
		"a lost page":                  {"", edits{"blog": "on-80:1 env.ANSWER=404"}, 25 * time.Second, "blog RolledBack"},
		"a new image warms up":         {"", edits{"blog": bump + " env.ANSWER=404"}, 40 * time.Second, "blog open"},
		"a new image without the page": {"", edits{"blog": bump + " env.ANSWER=404"}, time.Minute, "blog RolledBack"},
		"a bad request":                {"", edits{"blog": bump + " env.ANSWER=400"}, 6 * time.Second, ""},
		"a client certificate":         {"", edits{"blog": bump + " env.ANSWER=certificate"}, 6 * time.Second, ""},
		"a task that drops requests":   {"", edits{"blog": bump + " env.ANSWER=dropped"}, time.Minute, "blog RolledBack"},
		"a redirect loop":              {"", edits{"blog": bump + " env.ANSWER=loop"}, 25 * time.Second, "blog RolledBack"},
		"a login":                      {"", edits{"blog": bump + " env.ANSWER=401"}, 6 * time.Second, ""},
		"a migration":                  {"", edits{"blog": bump + " env.ANSWER=503"}, 4 * time.Minute, "blog open"},
		"a slow import":                {"", edits{"blog": bump + " env.ANSWER=timeout"}, 4 * time.Minute, "blog open"},
		"an endless migration":         {"", edits{"blog": bump + " env.ANSWER=503"}, 6 * time.Minute, "blog RolledBack"},
		"an older outage":              {"blog/web", edits{"api": bump, "shop": bump}, 6 * time.Second, ""},
		"its own older outage":         {"blog/web", edits{"blog": bump}, time.Minute, ""},
		"a new site": {
			"", edits{"blog": bump, "new": "news\n  web " + bad + " net=site@site route=80"}, 20 * time.Second, "news Stalled",
		},
		"a new port that stays closed": {"", edits{"new": "news\n  web on-ex81:1 port=81:81"}, time.Minute, "news open"},
	} {
		t.Run(name, func(t *testing.T) {
			w, run := idleSite(t)
			w.SetAnswer("500", c.failing)
			run("commit c2", siteStacks(c.edits))
			if w.SettleFor(c.within, false); w.Failures() != c.want {
				t.Errorf("got %q, want %q:\n%s", w.Failures(), c.want, run("status", ""))
			}
		})
	}
}

func TestSlowFailureHoldsNoLaterCommit(t *testing.T) {
	w, run := idleSite(t)
	edits := map[string]string{"wiki": "sick:2"}
	run("commit c2", siteStacks(edits))
	w.SettleFor(time.Second, false)
	run("advance 1m", "")
	edits["blog"] = "on-80:2"
	run("commit c3", siteStacks(edits))
	if w.SettleFor(10*time.Second, false); w.Failures() != "wiki open" {
		t.Errorf("got %q:\n%s", w.Failures(), run("status", ""))
	}
}

// The caller's site fails briefly during its own update, just as a bad backend begins to roll out.
func TestLaterRollbackOfACallerDoesNotExcuseItsBackend(t *testing.T) {
	w, run := idleSite(t)
	edits := map[string]string{"shop": "on-80:2"}
	run("commit c2", siteStacks(edits))
	w.SettleFor(time.Second, false)
	w.SetAnswer("502", "shop/web")
	edits["api"] = "on-80:2 env.ANSWER=500"
	run("commit c3", siteStacks(edits))
	w.SettleFor(5*time.Second, false)
	w.SetAnswer("", "shop/web")
	if w.SettleFor(2*time.Minute, false); !strings.Contains(w.Failures(), "api RolledBack") {
		t.Errorf("got %q:\n%s", w.Failures(), run("status", ""))
	}
}

func TestNewTaskGetsNoTrafficUntilItAnswers(t *testing.T) {
	w, run := idleSite(t)
	for i := range 40 { // a second commit keeps the baseline
		if i%3 == 0 && i < 6 {
			run(fmt.Sprint("commit c", 2+i), siteStacks(map[string]string{"blog": fmt.Sprintf("on-80:%d env.ANSWER=500 order=start-first", 2+i)}))
		}
		w.SettleFor(time.Second, false)
		serving := endpoints.Resolve(endpoints.Find(w.View(), endpoints.Observer{}, "blog/web").Tasks)
		if len(serving) != 1 || w.AnswerOf(*serving[0].Task) != "200" {
			t.Fatalf("after %d seconds, clients reach %+v", i, serving)
		}
	}
	if got := w.Failures(); got != "blog RolledBack" {
		t.Fatalf("got %q", got)
	}
	changes, _ := operate.AcceptAnswers(w.View(), "blog")
	w.Put(changes...)
	run("retry blog/web", "")
	if w.SettleFor(time.Minute, false); w.Failures() != "" {
		t.Errorf("after the answer was accepted:\n%s", run("status", ""))
	}
}

func TestErrorsOfClientsCountOnlyOnPathsThatWorked(t *testing.T) {
	for name, c := range map[string]struct {
		fault state.RouteFault
		want  string
	}{
		"it worked":        {state.RouteFault{Path: "/cart"}, "/cart"},
		"it never worked":  {state.RouteFault{IsOfUnprovenPaths: true}, ""},
		"it broke earlier": {state.RouteFault{Path: "/cart", PathFailed: time.Hour}, ""},
	} {
		w, run := idleSite(t)
		run("commit c2", siteStacks(map[string]string{"blog": "on-80:2"}))
		fault := c.fault
		fault.Service = "web"
		fault.HasAnswered = true
		for range 20 {
			w.SettleFor(time.Second, false)
			fault.Failed++
			w.Put(state.RouteFaults.OnNode("n1").Set("blog/route", fault))
		}
		status, _ := status.OfStack(w.View(), "blog")
		o := status.Outcome
		if (o.Kind == state.Deployed) != (c.want == "") || !strings.Contains(o.Reason.Message, c.want) {
			t.Errorf("%s: %+v", name, o)
		}
	}
}

// refuseUndo waits for the request to undo a service, and answers as a node does whose task has used its database.
func refuseUndo(w *world.World, key string) {
	w.SettleFor(time.Minute, false)
	if e, isRequested := state.Undos.Get(w.View(), key); isRequested {
		e.Value.Refusal = "it has used its database"
		w.Put(state.Undos.Put(key, e.Version, e.Value))
	}
	w.SettleFor(time.Minute, false)
}

func TestFailedImageStaysOnADatabaseOfAnotherStack(t *testing.T) {
	for _, host := range []string{"pg", "pg.store", "store-pg-1", "pg.site", "store-pg-1.site"} {
		w, run := idleSite(t)
		edits := map[string]string{"blog": "on-80:1 env.DB_HOST=" + host, "new": "store\n  pg postgres:15 net=site@site"}
		run("commit c2", siteStacks(edits))
		w.SettleFor(time.Minute, false)
		edits["blog"] = "on-80:2 env.ANSWER=500 env.DB_HOST=" + host
		run("commit c3", siteStacks(edits))
		w.SettleFor(5*time.Second, false)
		w.SetAnswer("500", "blog/web")
		refuseUndo(w, "blog/web")
		if status := run("status", ""); !strings.Contains(status, "not rolled back, because the new image may have migrated") {
			t.Errorf("the database at %s is not noticed:\n%s", host, status)
		}
	}
}

// The old image may be unable to read a database that the new one has migrated.
func TestWorkingImageOnASharedDatabaseStays(t *testing.T) {
	w, run := idleSite(t)
	edits := map[string]string{"blog": "on-80:1 env.DB_HOST=pg", "new": "store\n  pg postgres:15 net=site@site"}
	run("commit c2", siteStacks(edits))
	w.SettleFor(time.Minute, false)
	edits["blog"] = "on-80:2 env.DB_HOST=pg"
	run("commit c3", siteStacks(edits))
	w.SettleFor(2*time.Second, false)
	w.SetAnswer("500", "shop/web")
	refuseUndo(w, "blog/web")
	status := run("status", "")
	if !strings.Contains(status, "may have migrated its database") || strings.Contains(status, "gitopsctl rollback blog") {
		t.Errorf("with a cause elsewhere:\n%s", status)
	}
	w.SetAnswer("", "shop/web")
	if w.SettleFor(2*time.Minute, false); w.Failures() != "" {
		t.Errorf("after the repair:\n%s", run("status", ""))
	}
}
