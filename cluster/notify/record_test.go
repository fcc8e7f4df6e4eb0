package notify

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/internal/journal"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

type testLeader struct{ *testCluster }

func (testLeader) Do(context.Context, func() error) error { return errors.ErrUnsupported }

func (testLeader) ProposePlan(context.Context, *reconcile.Plan, *state.View) error {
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

func TestRecordBeginsAfterTheUpgrade(t *testing.T) {
	withFormat(t, recordFormat-1, api.NotifySettings{}, func(c *testCluster) {
		defer c.startRecorder()()
		c.apply(nodeLost)
		c.expect(time.Minute, "node-lost n1 x1")
		c.expectRecord(time.Minute)
		c.locked(func() { c.format = recordFormat })
		c.apply(nodeLost)
		c.expectRecord(time.Minute, "node n1 x1 sent (open)")
		c.expect(time.Minute)
	})
}

// recordStory shows conditions of [shopWith] to the recorder, one a minute.
func recordStory(t *testing.T, s *state.State, now time.Time, story ...string) time.Time {
	for _, conditions := range story {
		now = now.Add(time.Minute)
		e := shopWith(conditions, now)
		v := *s.View()
		v.Format = recordFormat
		items, _ := Record(&v, &v, e, now)
		if _, err := s.Try(now, items); err != nil {
			t.Fatal(err)
		}
	}
	return now
}

func TestTrimmedTimeIsNotGreen(t *testing.T) {
	s, now := state.New(), time.Unix(1e9, 0).UTC()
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
	s, start := state.New(), time.Unix(1e9, 0).UTC()
	put := func(logTime time.Time, e state.Event) {
		if _, err := s.Try(logTime, []state.Item{{nodeBack, state.Set(state.EventKey(logTime, 0), e)}}); err != nil {
			t.Fatal(err)
		}
	}
	put(start, state.Event{Time: start})
	off := recordStory(t, s, start, "well", "well")
	back := off.Add(time.Hour)
	put(off, state.Event{Time: back, Kind: "standstill", Reason: state.Reason{ID: state.ReasonStandstill}})
	v := *s.View()
	v.Format = recordFormat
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
