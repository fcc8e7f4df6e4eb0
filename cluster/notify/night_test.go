package notify_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/internal/journal"
	"github.com/gitopsd/gitopsd/fixtures/internal/pager"
	"github.com/gitopsd/gitopsd/fixtures/sim"
)

// night is a simulated cluster without a destination, whose site works.
type night struct {
	*sim.Cluster
	t        *testing.T
	recorder pager.Recorder
	began    time.Time
}

func shopFiles(appImage string) map[string]string {
	const network = "networks: {default: {name: home}}\n"
	return map[string]string{
		"edge/Caddyfile": "http://shop.test {\n reverse_proxy app:8000\n}\n",
		"edge/compose.yaml": network + `services:
  proxy:
    image: good:1
    restart: always
    environment: {ROLE: proxy, PORT: "80", APP: "app:8000"}
    ports: ["80:80"]
    volumes: ["./Caddyfile:/etc/caddy/Caddyfile:ro"]
`,
		"shop/compose.yaml": network + `services:
  app: {image: "` + appImage + `", restart: always, environment: {ROLE: app, PORT: "8000", STORE: "store:5432"}}
`,
		"data/compose.yaml": network + `services:
  store: {image: "good:1", restart: always, environment: {ROLE: store, PORT: "5432"}}
`,
	}
}

func newNight(t *testing.T) *night {
	n := &night{Cluster: sim.NewCluster(1, 1, t.TempDir()), t: t}
	n.began = n.Now()
	n.push("good:1")
	n.pass(10 * time.Minute)
	n.expect()
	n.began = n.Now()
	return n
}

func (n *night) push(appImage string) {
	if err := n.Push(n.t.Context(), shopFiles(appImage), "", ""); err != nil {
		n.t.Fatal(err)
	}
}

func (n *night) pass(d time.Duration) {
	for range d / time.Second {
		n.Run(time.Second)
		if err := n.recorder.Poll(n.Cluster); err != nil {
			n.t.Fatal(err)
		}
	}
}

func (n *night) list() api.IncidentList {
	list, err := n.recorder.List(n.Now(), n.began)
	if err != nil {
		n.t.Fatal(err)
	}
	return list
}

// expect compares the subject, reason, severity and count of each incident, all of which must have ended.
func (n *night) expect(want ...string) []api.Incident {
	n.t.Helper()
	var got []string
	all := n.list().Incidents
	for _, in := range all {
		got = append(got, fmt.Sprintf("%s %s %s x%d", in.Subject, in.Reason, in.Severity, in.Count))
		if in.Ended.IsZero() || in.Delivery != "no destination" || in.Title == "" || in.Cause == "" {
			n.t.Errorf("got %+v", in)
		}
	}
	if !slices.Equal(got, want) {
		n.t.Fatalf("got %q, want %q\n%+v", got, want, all)
	}
	return all
}

// isGreen reports whether the site is known to have worked some time after the night began.
func (n *night) isGreen(after time.Duration) bool {
	at := n.began.Add(after)
	return slices.ContainsFunc(n.list().Sites, func(site journal.WatchedSite) bool {
		return strings.Contains(site.URL, "shop.test") && slices.ContainsFunc(site.Watched, func(s journal.Span) bool {
			return s.Began.Before(at) && !s.EndedBefore(at)
		})
	})
}

func TestHungSiteLeavesARecord(t *testing.T) {
	n := newNight(t)
	n.SetHung("app", true)
	n.pass(12 * time.Minute)
	if open := n.list().Incidents; len(open) != 1 || !open[0].Ended.IsZero() || open[0].Seconds < 6*60 {
		t.Fatalf("during the outage: %+v", open)
	}
	n.SetHung("app", false)
	repaired := n.Now()
	n.pass(5 * time.Minute)
	in := n.expect("shop/app route.errors critical x1")[0]
	earliest := in.Began.Add(-time.Duration(in.MarginSeconds) * time.Second)
	if earliest.After(n.began) || in.Ended.Before(repaired) || in.Ended.Sub(repaired) > 90*time.Second {
		t.Errorf("it hung from %s to %s, but got %+v", n.began, repaired, in)
	}
	if !n.isGreen(-time.Minute) || n.isGreen(10*time.Minute) || !n.isGreen(16*time.Minute) || n.isGreen(-time.Hour) {
		t.Errorf("got %+v", n.list().Sites)
	}
}

func TestCrashesWithinTenMinutesAreOneIncident(t *testing.T) {
	n := newNight(t)
	for _, pause := range []time.Duration{4 * time.Minute, 15 * time.Minute, 15 * time.Minute} {
		n.Crash("shop/app")
		n.pass(pause)
	}
	all := n.list().Incidents
	if len(all) != 2 || all[0].Count != 2 || all[1].Count != 1 || all[0].Seconds > 20 || all[0].Task != "shop/app.1.1" {
		t.Errorf("got %+v", all)
	}
}

func TestCrashLoopEndsWhenItServesAgain(t *testing.T) {
	n := newNight(t)
	n.SetCrashing("shop/app", true)
	n.pass(4 * time.Minute)
	n.SetCrashing("shop/app", false)
	n.pass(20 * time.Minute)
	all := n.list().Incidents
	if len(all) != 1 || all[0].Began.Sub(n.began).Abs() > 2*time.Second || all[0].Seconds < 3*60 || all[0].Ended.Sub(n.began) > 7*time.Minute {
		t.Errorf("it failed for four minutes from %s, but got %+v", n.began, all)
	}
}

func TestOnlyNodeWasOff(t *testing.T) {
	n := newNight(t)
	n.CutPower(time.Hour)
	n.pass(70 * time.Minute)
	in := n.expect("node n1 cluster.standstill critical x1")[0]
	if in.Began.After(n.began.Add(time.Second)) || in.Seconds < 3600 || n.isGreen(30*time.Minute) || !n.isGreen(69*time.Minute) {
		t.Errorf("got %+v", n.list())
	}
}

func TestStopOnRequestIsNeitherAnIncidentNorGreen(t *testing.T) {
	for stack, service := range map[string]string{"shop": "app", "data": "store", "edge": "proxy"} {
		n := newNight(t)
		n.Stop(stack, service, 20*time.Minute)
		n.pass(30 * time.Minute)
		n.expect()
		if n.isGreen(15*time.Minute) || !n.isGreen(29*time.Minute) {
			t.Errorf("%s: got %+v", stack, n.list().Sites)
		}
	}
}

func TestUpdatesAndRestartsAreNoIncidents(t *testing.T) {
	n := newNight(t)
	for i := range 5 { // the passes of the recorder meet different steps
		n.push(fmt.Sprint("good:", i+2))
		n.pass(2*time.Minute + time.Second)
		n.Restart("shop")
		n.pass(2 * time.Minute)
	}
	n.expect()
}

func TestRollbackIsRecordedWithItsCommit(t *testing.T) {
	n := newNight(t)
	n.push("crash:1")
	n.pass(20 * time.Minute)
	all := n.list().Incidents
	at := slices.IndexFunc(all, func(in api.Incident) bool { return in.Kind == api.ConcernRollback })
	if at < 0 || all[at].Commit == "" || all[at].Task == "" || all[at].Cause == "" || all[at].Source == "" || len(all) > 2 {
		t.Errorf("got %+v", all)
	}
}

func TestQuietNightIsNotRecorded(t *testing.T) {
	n := newNight(t)
	before := n.recorder
	n.pass(3 * time.Hour)
	if n.recorder.Passes != before.Passes || n.recorder.Writes != before.Writes || !n.isGreen(2*time.Hour) {
		t.Errorf("%d passes and %d writes", n.recorder.Passes-before.Passes, n.recorder.Writes-before.Writes)
	}
}
