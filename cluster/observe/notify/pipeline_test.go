package notify

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/fixtures/sim"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// play shows a story to a receiver, and returns what it gets and when. Each word is either CONDITIONS:DURATION, with the
// conditions of [shopWith], or a change of the log.
func (r *receiver) play(t *testing.T, story string) string {
	const tick = 2 * time.Second
	s, start := statetest.New(), time.Unix(1e9, 0)
	now := start
	var got []string
	var dbStarted time.Time
	for word := range strings.FieldsSeq(story) {
		stop := state.Hold{Reason: state.Reason{ID: api.ReasonStopped}}
		change, isChange := map[string]state.Change{
			"boot":       state.Set("n1", state.Node{Name: "n1", Booted: now}),
			"boot-other": state.Set("n3", state.Node{Name: "n3", Booted: now}),
			"stop-db":    state.Holds.Set("shop/user", stop),
			"stop-proxy": state.Holds.Set("edge/user", stop),
			"start-db":   state.Holds.Set("shop/user", state.Hold{Targets: []state.HoldTarget{{Service: "other"}}}),
			"finish":     state.Set("shop", state.Stack{Name: "shop", Outcome: state.Outcome{Ended: now}}),
			"redeploy":   state.Set("shop", state.Stack{Name: "shop", Outcome: state.Outcome{Started: now.Add(-5 * tick), Ended: now}}),
			"promote":    state.Set("shop/web", state.Service{Stage: 2}),
		}[word]
		if word == "start-db" {
			dbStarted = now
		}
		if isChange {
			if _, err := s.Try(now, []state.Item{{change}}); err != nil {
				t.Fatal(err)
			}
			continue
		}
		conditions, length, _ := strings.Cut(word, ":")
		d, err := time.ParseDuration(length)
		if err != nil {
			t.Fatal(err)
		}
		for end := now.Add(d); now.Before(end); now = now.Add(tick) {
			e := shopWith(conditions, now)
			if !dbStarted.IsZero() {
				task := status.TaskStatus{Report: state.Report{StartedUnix: dbStarted.Unix()}}
				e.Stacks[0].Services = append(e.Stacks[0].Services, status.ServiceStatus{Name: "db", Tasks: []status.TaskStatus{task}})
			}
			for _, n := range r.step(s.View(), e) {
				got = append(got, fmt.Sprint(now.Sub(start), " ", n.Title))
			}
		}
	}
	return strings.Join(got, "; ")
}

func TestWhatAPhoneGetsByDefault(t *testing.T) {
	const errors = "shop.test: shop/web answers with errors"
	for name, c := range map[string]struct{ story, want string }{
		"one crash": {"exited:2s well:5m", ""},
		"slow wake": {"errors:76s well:5m", ""},
		"missing image": {"unpulled:2m well:2m",
			"1m30s shop/web cannot finish its update; 3m0s Resolved after 2m (was: shop/web cannot finish its update)"},
		"outage":            {"errors:10m well:5m", "1m30s " + errors + "; 11m0s shop/web is back after 10m"},
		"short gaps":        {strings.Repeat("exited:80s well:20s ", 5), "1m40s shop/web is down"},
		"two blips":         {strings.Repeat("exited:2s well:40m ", 3), ""},
		"three blips":       {strings.Repeat("exited:2s well:598s ", 4) + "well:1h", "21m2s shop/web has failed three times within an hour; 1h31m2s shop/web is stable again"},
		"three restarts":    {strings.Repeat("restart:10s well:5m ", 3), ""},
		"failed restart":    {"restart:10s exited:5m", "1m30s shop/web is down"},
		"missing evidence":  {"exited:1m stopped:1h exited:1m", "1h1m30s shop/web is down"},
		"removal":           {"exited:2m removed:1m exited:2m", "1m30s shop/web is down; 4m30s shop/web is down"},
		"second recovery":   {"web:2m well:2m web:2m well:2m", "1m30s shop/web is down; 3m0s shop/web is back after 2m; 5m30s shop/web is down; 7m0s shop/web is back after 2m"},
		"blip beside fault": {"partly:5m web:4s partly:5m web:2m", "1m30s shop/web is partly down; 11m34s shop/web is down"},
		"beside a fault":    {"db:2m db+web:2m db:6m db+web:2m", "1m30s shop/db is down; 3m30s shop/web is down; 9m0s shop/web is back after 2m; 11m30s shop/web is down"},
		"deployment ends":   {"exited+deploying:10s finish exited:2m", "10s shop/web is down"},
		"site stalls":       {"finish stalled+failing:20s stalled+errors:5m", "0s shop has stalled, and shop.test fails"},
		"next one stalls": {"finish stalled+errors:1m deploying:20s redeploy stalled+errors:2m well:2m",
			"0s " + errors + "; 1m20s " + errors + "; 4m20s shop/web is back after 2m"},
		"retry stalls":      {"finish stalled:1m deploying:20s redeploy stalled:2m", "0s shop has stalled; 1m20s shop has stalled"},
		"power cut at once": {"finish well:2s boot exited:1m well:5m", ""}, // log time has stood still
		"slow boot":         {"boot starting:3m exited:1m well:5m", ""},
		"failed boot":       {"boot exited:6m", "5m0s shop/web is down"},
		"boot loop":         {strings.Repeat("boot exited:3m ", 3), "5m0s shop/web is down"},
		"other boot":        {"boot-other exited:2m", "1m30s shop/web is down"},
		"no symptom":        {"boot oom:2m", "1m30s shop/web is down"},
		"missing disk":      {"boot dataless:1m well:2m", "0s shop/web: a node does not find the data that a volume had; 2m0s Resolved after 1m (was: shop/web: a node does not find the data that a volume had)"},
		"starting proxy":    {"mismatched:1m well:2m", ""},
		"quick reboot":      {"overlay+silent:100s boot overlay:6s well:2m", ""},
		"hung proxy":        {"errors+hung:5m errors:1m well:2m", "1m30s edge/proxy does not answer; 6m0s edge/proxy is back after 5m"},
		"effect outlasts":   {"errors+proxy:5m errors:2m", "1m30s edge/proxy is down; 6m0s edge/proxy is back after 5m; 6m30s " + errors},
		"dependency":        {"db+exited:5m start-db exited:100s well:2m", "1m30s shop/db is down; 6m40s shop/db is back after 5m"},
		"restart loop":      {strings.Repeat("start-db exited:1m ", 4), "2m0s shop/web is down"},
		"stop and start":    {"stop-db exited:30m start-db exited:1m well:2m", ""},
		"forgotten stop":    {"stop-proxy unproxied:2h", "1h1m30s the proxy edge/proxy is stopped"},
		"after a warning":   {"partly:6m well:30s errors+hung:2m", "1m30s shop/web is partly down; 8m0s edge/proxy does not answer"},
		"worse after a gap": {"partly:6m well:30s web:2m well:2m", "1m30s shop/web is partly down; 8m0s shop/web is down; 9m30s shop/web is back after 2m"},
		"reboots in turn":   {"boot starting:10s well:40s lost:80s well:2m", ""},
		"revoked token":     {"unreviewed:10s unfetched+unreviewed:5m", "1m30s source home: the source could not be fetched"},
		"forge alone":       {"unreviewed:2m", "1m30s pull requests cannot be reviewed"},
		"shared login":      {"shared:5m", ""},
		"lost node":         {"lost:5m", "1m30s node n2 is unreachable"},
	} {
		r := receiver{to: api.NotifySettings{Type: api.NotifyNtfy}}
		if got := r.play(t, c.story); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestOverlayDoesNotRecoverWhileItsNodeIsSilent(t *testing.T) {
	r := receiver{to: atOnce}
	if got := r.play(t, "overlay+silent:1m well:2m overlay:1m silent:10m"); !strings.HasPrefix(got, "3m0s ") || strings.Contains(got, ";") {
		t.Errorf("got %q", got)
	}
}

func TestDestinationOfAStackGetsOneEffect(t *testing.T) {
	r := receiver{to: api.NotifySettings{Stacks: []string{"shop"}}}
	if got := r.play(t, "lost:5m starting:1m well:2m"); got != "1m30s shop/web is unreachable; 7m0s shop/web is back after 6m" {
		t.Errorf("got %q", got)
	}
}

func TestEachPauseIsSent(t *testing.T) {
	for kind, want := range map[string]int{api.NotifyNtfy: 2, api.NotifyWebhook: 3} {
		r := receiver{to: api.NotifySettings{Type: kind}}
		if got := r.play(t, "paused:10s promote paused:10s well:1m"); len(strings.Split(got, ";")) != want {
			t.Errorf("%s: got %q", kind, got)
		}
	}
}

func TestUpgradeSendsNothingTwice(t *testing.T) {
	for subject, story := range map[string]string{"health/shop": "web+db:10m", "effect/shop": "lost:10m"} {
		n := notification{Kind: kindDegraded, Severity: api.NotifySeverityError, Stack: "shop"}
		stored := topic{Open: &problem{notification: n, Fingerprint: "a hash", Recovery: "shop/web is back"}}
		stored.Outages = []string{"open:" + shortHash("part shop/dberror")}
		r := receiver{api.NotifySettings{Stacks: []string{"shop"}}, Progress{map[string]topic{subject: stored}}}
		if got := r.play(t, story+" well:5m"); got != "11m0s shop/web is back" {
			t.Errorf("%s: got %q", subject, got)
		}
	}
}

func TestDeploymentsOfACommitShareAMessage(t *testing.T) {
	for kind, want := range map[string]string{api.NotifyNtfy: "[2 1]", api.NotifyWebhook: "[1 1 1]"} {
		files := map[string]string{}
		for _, seconds := range []string{"5", "15", "90"} {
			files["s"+seconds+"/compose.yaml"] = `services: {web: {image: "good:1", environment: {ROLE: store, PORT: "80"}, ` +
				"deploy: {update_config: {monitor: " + seconds + "s}}}}"
		}
		c, r := sim.NewCluster(1, 1, t.TempDir()), receiver{to: api.NotifySettings{Type: kind}}
		if err := c.Push(t.Context(), files, "", ""); err != nil {
			t.Fatal(err)
		}
		var sizes []int
		for range 150 {
			c.Run(time.Second)
			if sent := r.step(c.Frame().View, api.EvidenceIn(c.Frame().View, c.Now())); len(sent) > 0 {
				sizes = append(sizes, len(sent))
			}
		}
		if fmt.Sprint(sizes) != want {
			t.Errorf("%s: messages with %v deployments, want %s", kind, sizes, want)
		}
	}
}

func TestRequestedRollbacksDoNotRing(t *testing.T) {
	ended := time.Unix(1e9, 0)
	for kind, s := range map[string]state.Stack{
		kindRolledBack: {Outcome: state.Outcome{Kind: state.RolledBack, Ended: ended, Reason: state.Reason{ID: "rollout.aborted"}}},
		kindDeployed:   {Outcome: state.Outcome{Kind: state.Deployed, Ended: ended}, Pinned: &state.Reason{ID: catalog.StackPinned}},
	} {
		s.Applied = &state.Applied{}
		n := outcomes(statetest.New().View(), s, api.Verdict{})[0].notification
		if m := (message{Notifications: []notification{n}}); n.Kind != kind || m.urgency() > 0 || !strings.HasSuffix(n.Title, "as requested") {
			t.Errorf("got %+v", n)
		}
	}
}

func TestCrashesMinutesApartAreBlipsUntilTheyGoOn(t *testing.T) {
	c, r := sim.NewCluster(1, 1, t.TempDir()), receiver{to: api.NotifySettings{Severity: api.NotifySeverityWarning}}
	if err := c.Push(t.Context(), homeServer("1"), "", ""); err != nil {
		t.Fatal(err)
	}
	c.Run(time.Minute)
	var got []string
	for crash := 1; crash <= 7; crash++ {
		c.Crash("shop/app")
		for range 3 * 60 {
			for index, end := c.Index(), c.Now().Add(time.Second); c.Index() == index && c.Now().Before(end); {
				c.Run(10 * time.Millisecond) // a log entry wakes the dispatcher
			}
			for _, n := range r.step(c.Frame().View, api.EvidenceIn(c.Frame().View, c.Now())) {
				got = append(got, fmt.Sprint(crash, " ", n.Severity))
			}
		}
	}
	if fmt.Sprint(got) != "[3 warning 5 error]" {
		t.Errorf("got %q", got)
	}
}

// crashAt returns what a phone gets in 20 minutes if a service crashes at some seconds. Like the dispatcher, it looks at
// most once a second.
func crashAt(t *testing.T, loopUntil int, seconds ...int) (got []string) {
	c, r := sim.NewCluster(1, 1, t.TempDir()), receiver{to: api.NotifySettings{Severity: api.NotifySeverityWarning}}
	if err := c.Push(t.Context(), homeServer("1"), "", ""); err != nil {
		t.Fatal(err)
	}
	c.Run(4 * time.Minute)
	for second := range 20 * 60 {
		c.SetCrashing("shop/app", second < loopUntil)
		if slices.Contains(seconds, second) {
			c.Crash("shop/app")
		}
		c.Run(time.Second)
		for _, n := range r.step(c.Frame().View, api.EvidenceIn(c.Frame().View, c.Now())) {
			got = append(got, fmt.Sprintf("%dm %s", second/60, n.Severity))
		}
	}
	return got
}

func TestQuickCrashes(t *testing.T) {
	if got := crashAt(t, 0, 0, 80); len(got) > 0 {
		t.Errorf("two crashes sent %q", got)
	}
	if got := crashAt(t, 0, 0, 660, 740); fmt.Sprint(got) != "[13m warning]" {
		t.Errorf("three crashes sent %q", got)
	}
	if got := crashAt(t, 150, 0); len(got) != 2 || got[0] != "1m error" || got[1] > "7m" || got[1] < "3m" {
		t.Errorf("a crash loop of 150 seconds sent %q", got)
	}
}

func TestCrashJustAfterADeploymentIsNotItsOutcome(t *testing.T) {
	c, r := sim.NewCluster(1, 1, t.TempDir()), receiver{to: api.NotifySettings{Severity: api.NotifySeverityWarning}}
	if err := c.Push(t.Context(), homeServer("1"), "", ""); err != nil {
		t.Fatal(err)
	}
	for shop := (state.Entry[state.Stack]{}); shop.Value.Outcome.Kind == ""; shop, _ = c.Frame().View.Stacks.Get("shop") {
		c.Run(100 * time.Millisecond)
	}
	c.Run(time.Second)
	c.Crash("shop/app")
	for range 500 {
		c.Run(10 * time.Millisecond)
		if sent := r.step(c.Frame().View, api.EvidenceIn(c.Frame().View, c.Now())); len(sent) > 0 {
			t.Fatalf("sent %+v", sent)
		}
	}
}

func TestFailingContainerOfAReadyTaskIsSent(t *testing.T) {
	e := shopWith("well", time.Unix(1e9, 0))
	why := state.Reason{ID: "task.crash-loop"}
	report := state.Report{Phase: state.PhaseRunning, Health: state.HealthHealthy, Reason: why, StartedUnix: 1e9 - 120}
	e.Stacks[0].Services = []status.ServiceStatus{{
		Name: "vpn", Health: status.Degraded, Desired: 1, Ready: 1, Reason: why, Tasks: []status.TaskStatus{{Report: report}},
	}}
	if sent := (&receiver{to: atOnce}).step(statetest.New().View(), e); len(sent) != 1 {
		t.Errorf("sent %+v", sent)
	}
}

func TestCrashSoonAfterARollbackIsNotItsOutcome(t *testing.T) {
	c, r := sim.NewCluster(1, 1, t.TempDir()), receiver{to: api.NotifySettings{Severity: api.NotifySeverityWarning}}
	watch := func(d time.Duration) (titles []string) {
		for end := c.Now().Add(d); c.Now().Before(end); c.Run(20 * time.Millisecond) {
			for _, n := range r.step(c.Frame().View, api.EvidenceIn(c.Frame().View, c.Now())) {
				titles = append(titles, n.Title)
			}
		}
		return titles
	}
	if err := c.Push(t.Context(), homeServer("1"), "", ""); err != nil {
		t.Fatal(err)
	}
	c.Run(4 * time.Minute)
	bumped := homeServer("1")
	bumped["shop/compose.yaml"] = strings.Replace(bumped["shop/compose.yaml"], `"good:1"`,
		`"good:2", deploy: {update_config: {failure_action: rollback}}`, 1)
	if err := c.Push(t.Context(), bumped, "", ""); err != nil {
		t.Fatal(err)
	}
	var got []string
	for range 2 { // while the new version is being watched
		got = append(got, watch(3*time.Second)...)
		c.Crash("shop/app")
	}
	if got = append(got, watch(40*time.Second)...); len(got) != 1 || !strings.Contains(got[0], "rolled back") {
		t.Fatalf("the failed update sent %q", got)
	}
	c.Crash("shop/app")
	if got := watch(10 * time.Second); len(got) > 0 {
		t.Errorf("one more crash sent %q", got)
	}
}

func TestRepairedNewStackIsNotCalledBroken(t *testing.T) {
	files := map[string]string{"wiki/compose.yaml": `services: {app: {image: "good:1", restart: always, environment: {ROLE: app, PORT: "8000"}}}`}
	for _, repairedAt := range []int{3, 8, 20, 40} {
		c, r := sim.NewCluster(1, 1, t.TempDir()), receiver{to: api.NotifySettings{}}
		if err := c.Push(t.Context(), files, "", ""); err != nil {
			t.Fatal(err)
		}
		var deployed []string
		for second := range 5 * 60 {
			c.SetCrashing("wiki/app", second < repairedAt)
			c.Run(time.Second)
			for _, n := range r.step(c.Frame().View, api.EvidenceIn(c.Frame().View, c.Now())) {
				if n.Kind == kindDeployed {
					deployed = append(deployed, n.Title)
				}
			}
		}
		if len(deployed) != 1 || strings.Contains(deployed[0], "does not work") {
			t.Errorf("repaired after %d seconds: got %q", repairedAt, deployed)
		}
	}
}
