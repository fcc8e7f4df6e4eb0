package notify

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/observe/alerting"
	"github.com/gitopsd/gitopsd/cluster/status/journal"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

type testLeader struct{ *testCluster }

func (testLeader) Do(context.Context, func() error) error { return errors.ErrUnsupported }

func (testLeader) ProposePlan(context.Context, *plan.Plan, *state.View) error {
	return errors.ErrUnsupported
}

type noticeBackend struct {
	api.Backend
	c *testCluster
}

func (b noticeBackend) Notices(*state.View) (all []api.Notice) {
	b.c.locked(func() { all = b.c.notices })
	return all
}

// startRecorder runs the controller until the returned function is called.
func (c *testCluster) startRecorder() (stop func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	done := make(chan error)
	var leader control.Leader = testLeader{c}
	go func() { done <- notifier{host: feature.Host{Backend: noticeBackend{c: c}}}.record(ctx, leader) }()
	return func() {
		cancel()
		if err := <-done; err != nil {
			c.t.Error(err)
		}
	}
}

// expectRecord compares the subject, count and delivery of each entry, in the order of their subjects.
func (c *testCluster) expectRecord(after time.Duration, want ...string) {
	c.t.Helper()
	time.Sleep(after)
	var got []string
	for _, e := range journal.Read(c.View(), "") {
		got = append(got, fmt.Sprintf("%s x%d %s", e.Subject, e.Count, e.Delivery))
		if e.Ended.IsZero() {
			got[len(got)-1] += " (open)"
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		c.t.Errorf("recorded %q, want %q", got, want)
	}
}

func (c *testCluster) removeDestination() {
	e, _ := destinations.Get(c.View(), "ops")
	c.apply(destinations.Delete("ops", e.Version))
}

func TestIdleRecorderHasNoTimerAndWritesNothing(t *testing.T) {
	withCluster(t, api.NotifySettings{}, func(c *testCluster) {
		c.removeDestination()
		defer c.startRecorder()()
		c.apply(nodeLost)
		c.expectRecord(time.Minute, "node n1 x1 no destination (open)")
		index := c.View().Index
		if time.Sleep(time.Hour); c.View().Index != index {
			t.Error("an open incident was written without a transition")
		}
		c.apply(nodeBack)
		c.expectRecord(time.Minute, "node n1 x1 no destination")
		index, passes := c.View().Index, periodic.Totals()["incidents"].Runs
		time.Sleep(2 * journal.Retention)
		if now := periodic.Totals()["incidents"].Runs; now != passes || c.View().Index != index {
			t.Errorf("%d passes and %d writes while idle", now-passes, c.View().Index-index)
		}
		c.apply(nodeBack)
		c.expectRecord(time.Minute, "node n1 x1 no destination") // age alone causes no write
		c.apply(finished("shop", state.RolledBack))
		c.expectRecord(time.Minute, "shop x1 no destination")
	})
}

func TestRecordSaysWhetherItWasSent(t *testing.T) {
	for want, settings := range map[string]api.NotifySettings{
		"sent":      {},
		"too short": {Delay: new(manifest.Duration(time.Hour))},
		"filtered":  {Stacks: []string{"shop"}},
	} {
		withCluster(t, settings, func(c *testCluster) {
			defer c.startRecorder()()
			c.apply(nodeLost)
			time.Sleep(time.Minute)
			c.apply(nodeBack)
			c.expectRecord(5*time.Minute, "node n1 x1 "+want)
		})
	}
}

func TestQueuedIncidentIsSentOrDropped(t *testing.T) {
	for _, want := range []string{"sent", "dropped"} {
		withCluster(t, api.NotifySettings{}, func(c *testCluster) {
			defer c.startRecorder()()
			c.locked(func() { c.failure = errors.New("connection refused") })
			c.apply(nodeLost)
			time.Sleep(time.Minute)
			c.apply(nodeBack, finished("shop", state.RolledBack))
			c.expectRecord(time.Hour, "node n1 x1 queued", "shop x1 queued")
			if want == "dropped" {
				time.Sleep(retention)
			}
			c.locked(func() { c.failure = nil })
			c.expectRecord(time.Hour, "node n1 x1 "+want, "shop x1 "+want)
		})
	}
}

func TestWarningIsRecordedOnlyIfItIsSent(t *testing.T) {
	for severity, want := range map[api.NotifySeverity][]string{
		api.NotifySeverityWarning: {"cluster x1 sent"}, api.NotifySeverityError: nil,
	} {
		withCluster(t, api.NotifySettings{Severity: severity}, func(c *testCluster) {
			defer c.startRecorder()()
			c.locked(func() { c.notices = []api.Notice{{Reason: state.Reason{ID: "disk.full", Message: "the disk is full"}}} })
			time.Sleep(5 * time.Minute)
			c.locked(func() { c.notices = nil })
			c.expectRecord(5*time.Minute, want...)
		})
	}
}

func TestOpenRecordContinuesWithANewLeader(t *testing.T) {
	withCluster(t, api.NotifySettings{}, func(c *testCluster) {
		stop := c.startRecorder()
		c.apply(nodeLost)
		c.apply(finished("shop", state.RolledBack))
		c.expect(time.Minute, "node-lost n1 x1", "rolled-back shop x1")
		stop()
		c.elect()
		defer c.startRecorder()()
		c.expectRecord(time.Minute, "node n1 x1 sent (open)", "shop x1 sent")
		c.expect(time.Minute)
		c.apply(nodeBack)
		c.expectRecord(time.Minute, "node n1 x1 sent", "shop x1 sent")
	})
}

// recordStory shows conditions of [shopWith] to the recorder, one a minute.
func recordStory(t *testing.T, s *state.State, now time.Time, story ...string) time.Time {
	for _, conditions := range story {
		now = now.Add(time.Minute)
		e := shopWith(conditions, now)
		v := *s.View()
		items, _ := Record(&v, &v, e, now)
		if _, err := s.Try(now, items); err != nil {
			t.Fatal(err)
		}
	}
	return now
}

func TestTrimmedTimeIsNotGreen(t *testing.T) {
	s, now := statetest.New(), time.Unix(1e9, 0).UTC()
	var ends []time.Time
	for range maxOfStack + 2 {
		now = recordStory(t, s, now, "well", "db", "well")
		ends = append(ends, now)
		now = now.Add(reopenWindow)
	}
	site, _ := journal.Coverage.Get(s.View(), "shop/web/shop.test")
	if kept := journal.Read(s.View(), "shop/"); len(kept) != maxOfStack || site.Value.Watched[0].Began.Before(ends[1]) {
		t.Errorf("%d entries, and the site was watched from %v; the last trimmed one ended at %s", len(kept), site.Value.Watched, ends[1])
	}
}

func TestStandstillWithoutABootIsGray(t *testing.T) {
	s, start := statetest.New(), time.Unix(1e9, 0).UTC()
	put := func(logTime time.Time, e state.Event) {
		if _, err := s.Try(logTime, []state.Item{{nodeBack, state.Set(state.EventKey(logTime, 0), e)}}); err != nil {
			t.Fatal(err)
		}
	}
	put(start, state.Event{Time: start})
	off := recordStory(t, s, start, "well", "well")
	back := off.Add(time.Hour)
	put(off, state.Event{Time: back, Kind: "standstill", Reason: state.Reason{ID: catalog.ClusterStandstill}})
	v := *s.View()
	items, _ := Record(&v, &v, shopWith("well", back), off)
	if _, err := s.Try(off, items); err != nil {
		t.Fatal(err)
	}
	site, _ := journal.Coverage.Get(s.View(), "shop/web/shop.test")
	all, spans := journal.Read(s.View(), ""), site.Value.Watched
	if len(all) != 1 || all[0].Severity != api.SeverityWarning || all[0].Seconds != 3600 {
		t.Errorf("recorded %+v", all)
	}
	if len(spans) != 2 || spans[0].Ended.After(off) || spans[1].Began.Before(back) {
		t.Errorf("the agent was off from %s to %s, but the site was watched in %v", off, back, spans)
	}
}

// describeRecord returns the reason, count and seconds of each entry, oldest first.
func describeRecord(s *state.State) string {
	var all []string
	for _, e := range slices.Backward(journal.Read(s.View(), "")) {
		all = append(all, fmt.Sprintf("%s x%d %ds", e.Reason, e.Count, e.Seconds))
	}
	return strings.Join(all, ", ")
}

func TestOnlyTheSameCauseJoinsAnIncident(t *testing.T) {
	for story, want := range map[string]string{
		"exited well exited well": "task.exited x2 120s",
		"oom well exited well":    "task.oom x1 60s, task.exited x1 60s",
		"errors well exited well": "route.errors x1 60s, task.exited x1 60s",
	} {
		s := statetest.New()
		recordStory(t, s, time.Unix(1e9, 0).UTC(), strings.Fields(story)...)
		if got := describeRecord(s); got != want {
			t.Errorf("%s: recorded %s, want %s", story, got, want)
		}
	}
}

func TestPowerCutOfOneOfSeveralNodesIsAnOutage(t *testing.T) {
	s, start := statetest.New(), time.Unix(1e9, 0).UTC()
	put := func(logTime time.Time, changes ...state.Change) {
		if _, err := s.Try(logTime, []state.Item{changes}); err != nil {
			t.Fatal(err)
		}
	}
	put(start, nodeBack, state.Set("n2", state.Node{Name: "n2"}), state.Set(state.EventKey(start, 0), state.Event{Time: start}))
	off := recordStory(t, s, start, "oom", "well")
	back := off.Add(2 * time.Minute)
	standstill := state.Event{Time: back, Kind: "standstill", Reason: state.Reason{ID: catalog.ClusterStandstill}}
	put(off, state.Set("n1", state.Node{Name: "n1", Booted: off}), state.Set(state.EventKey(off, 0), standstill))
	for i, conditions := range []string{"starting", "well"} {
		v, since := *s.View(), time.Duration(i)*time.Second
		items, _ := Record(&v, &v, shopWith(conditions, back.Add(since)), off.Add(since))
		if _, err := s.Try(off.Add(since), items); err != nil {
			t.Fatal(err)
		}
	}
	if got := describeRecord(s); got != "task.oom x1 60s, cluster.standstill x1 120s, task.starting x1 121s" {
		t.Errorf("recorded %s", got)
	}
	if e := journal.Read(s.View(), "/")[0]; e.Title != "node n1 was off" || e.Severity != api.SeverityCritical {
		t.Errorf("the power cut is %+v", e)
	}
}

// recordAlert records one pass with one alert.
func recordAlert(r *recording, now time.Time, c api.Concern) {
	r.now = plan.Now{Log: now, Wall: now}
	r.present = map[string]bool{}
	c.Kind, c.Subject, c.Stack = api.ConcernService, "shop/web", "shop"
	r.addAlert(newAlert(r.view, alerting.Alert{Concern: c}), false)
	for i := range r.entries {
		r.advance(&r.entries[i])
	}
}

func newRecording(now time.Time) *recording {
	v := statetest.New().View()
	return &recording{observation: observe(v, shopWith("well", now), now), stored: v, view: v}
}

func TestLaterEvidenceWidensTheMarginOfAnIncident(t *testing.T) {
	now := time.Unix(1e9, 0).UTC()
	r := newRecording(now)
	recordAlert(r, now, api.Concern{Severity: api.SeverityCritical, Reason: catalog.RouteErrors, Since: now})
	now = now.Add(30 * time.Second)
	recordAlert(r, now, api.Concern{
		Severity: api.SeverityCritical, Reason: catalog.RouteErrors, Since: now, Margin: manifest.Duration(time.Minute),
	})
	if len(r.entries) != 1 || r.entries[0].MarginSeconds != 30 {
		t.Errorf("recorded %+v", r.entries)
	}
}

func TestKillsForMemoryLastOnlyWhileTheServiceIsDown(t *testing.T) {
	killed := time.Unix(1e9, 0).UTC()
	r := newRecording(killed)
	for minute := range 8 {
		now := killed.Add(time.Second + time.Duration(minute)*time.Minute)
		recordAlert(r, now, api.Concern{Severity: api.SeverityError, Reason: "task.oom", Since: killed})
	}
	if len(r.entries) != 1 || r.entries[0].Seconds != 1 || r.entries[0].Count != 1 {
		t.Errorf("recorded %+v", r.entries)
	}
}
