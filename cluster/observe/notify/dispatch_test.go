package notify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// testCluster is a real state machine with a dispatcher and a receiver, on a simulated clock.
type testCluster struct {
	t    *testing.T
	stop func()

	mu       sync.Mutex
	state    *state.State
	changed  chan struct{}
	notices  []api.Notice
	failure  error
	attempts []string // IDs
	received []string
}

// withCluster has a webhook, which has no delay unless the settings do.
func withCluster(t *testing.T, settings api.NotifySettings, test func(*testCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &testCluster{t: t, state: statetest.New(), changed: make(chan struct{}), stop: func() {}}
		defer func() { c.stop() }()
		c.elect()
		c.apply(finished("earlier", state.Deployed))
		settings.Delay = cmp.Or(settings.Delay, atOnce.Delay)
		settings.Name, settings.Type = "ops", api.NotifyWebhook
		c.apply(destinations.Set("ops", destination{NotifySettings: settings, Since: time.Now()}))
		test(c)
	})
}

func (c *testCluster) locked(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

func (c *testCluster) View() (v *state.View) {
	c.locked(func() { v = c.state.View() })
	return v
}

func (c *testCluster) Now() plan.Now { return plan.Now{Log: time.Now(), Wall: time.Now()} }

func (c *testCluster) Changed(after uint64) <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.state.View().Index == after {
		return c.changed
	}
	closed := make(chan struct{})
	close(closed)
	return closed
}

func (c *testCluster) Propose(_ context.Context, cmd state.Command) (state.Result, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	cmd.At, cmd.Format = time.Now(), state.Format
	data, err := state.Encode(cmd)
	if err != nil {
		return state.Result{}, err
	}
	close(c.changed)
	c.changed = make(chan struct{})
	return c.state.Apply(c.state.View().Index+1, 1, data)
}

// elect replaces the dispatcher with one that knows only the replicated state.
func (c *testCluster) elect() {
	c.stop()
	ctx, cancel := context.WithCancel(c.t.Context())
	d := dispatcher{State: c, send: c.receive, observe: func(v *state.View) (o *observation) {
		c.locked(func() {
			e := api.EvidenceIn(v, time.Now())
			e.Notices = c.notices
			o = observe(v, e, time.Now())
		})
		return o
	}}
	done := make(chan error)
	go func() { done <- d.run(ctx) }()
	c.stop = func() {
		cancel()
		if err := <-done; err != nil {
			c.t.Error(err)
		}
	}
}

func (c *testCluster) receive(_ context.Context, _ destination, batch []notification) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, n := range batch {
		if c.attempts = append(c.attempts, n.ID); c.failure == nil {
			c.received = append(c.received, fmt.Sprintf("%s %s x%d", n.Kind, n.Stack+n.Node, n.Count))
		}
	}
	return c.failure
}

func (c *testCluster) apply(changes ...state.Change) {
	c.t.Helper()
	if err := control.ProposeAll(c.t.Context(), c, "test", slices.Collect(slices.Chunk(state.Item(changes), 1))); err != nil {
		c.t.Fatal(err)
	}
	time.Sleep(3 * passInterval)
}

func (c *testCluster) expect(after time.Duration, want ...string) {
	c.t.Helper()
	time.Sleep(after)
	c.mu.Lock()
	defer c.mu.Unlock()
	if !slices.Equal(c.received, want) {
		c.t.Errorf("received %q, want %q", c.received, want)
	}
	c.received = nil
}

func finished(stack string, kind state.OutcomeKind) state.Change {
	return state.Set(stack, state.Stack{
		Name: stack, Applied: &state.Applied{},
		Outcome: state.Outcome{Kind: kind, Ended: time.Now(), Revision: manifest.Revision{Commit: "abc"}},
	})
}

var (
	nodeLost = state.Set("n1", state.Node{Name: "n1", Gone: &state.Gone{}})
	nodeBack = state.Set("n1", state.Node{Name: "n1"})
)

func TestPreviewsAreNotObserved(t *testing.T) {
	s := statetest.New()
	if _, err := s.Try(time.Now(), []state.Item{{
		state.Set("apps#1", state.Source{Name: "apps#1", Trouble: &state.Reason{ID: "render.failed"}}),
		state.Set("shop-pr-1", state.Stack{Name: "shop-pr-1", Source: "apps#1"}),
		state.Set("apps", state.Source{Name: "apps", Trouble: &state.Reason{ID: "render.failed"}}),
	}}); err != nil {
		t.Fatal(err)
	}
	if got := observe(s.View(), api.EvidenceIn(s.View(), time.Now()), time.Now()); len(got.alerts) != 1 || len(got.occurrences) > 0 {
		t.Errorf("observed %v", got)
	}
}

func TestDeliverySurvivesOutageAndLeaderChange(t *testing.T) {
	withCluster(t, api.NotifySettings{}, func(c *testCluster) {
		c.locked(func() { c.failure = errors.New("connection refused") })
		c.apply(finished("shop", state.Deployed))
		c.apply(finished("shop", state.RolledBack))
		c.apply(nodeLost)
		c.apply(nodeBack)
		c.expect(time.Hour)
		if got := listDestinations(c.View())[0]; got.Pending != 4 || len(failureNotices(c.View())) != 1 {
			t.Errorf("status during the outage: %+v", got)
		}
		c.elect()
		c.locked(func() { c.failure = nil })
		c.expect(time.Minute, "deployed shop x1", "rolled-back shop x1", "node-lost n1 x1", "recovered n1 x1")
		c.elect()
		c.expect(time.Hour)
		if ids := slices.Compact(slices.Sorted(slices.Values(c.attempts))); len(ids) != 4 {
			t.Errorf("redeliveries should keep their IDs: %q", ids)
		}
		e, _ := destinations.Get(c.View(), "ops")
		c.apply(destinations.Delete("ops", e.Version))
		if left := c.View().Records.Keys(); len(left) > 0 {
			t.Errorf("records of the removed destination: %q", left)
		}
	})
}

func TestFlappingIsGrouped(t *testing.T) {
	withCluster(t, api.NotifySettings{Severity: api.NotifySeverityError}, func(c *testCluster) {
		for range 10 {
			c.apply(nodeLost)
			c.elect()
			c.apply(nodeBack)
		}
		c.expect(0, "node-lost n1 x1")
		c.expect(20*time.Minute, "recovered n1 x1")
		index := c.View().Index
		if c.expect(time.Hour); c.View().Index != index {
			t.Error("an idle dispatcher wrote to the log")
		}
	})
}

func TestFilters(t *testing.T) {
	settings := api.NotifySettings{Stacks: []string{"shop-*"}, Severity: api.NotifySeverityWarning}
	withCluster(t, settings, func(c *testCluster) {
		c.apply(finished("shop-a", state.Deployed), finished("shop-b", state.RolledBack),
			finished("blog", state.RolledBack), nodeLost)
		c.expect(time.Hour, "rolled-back shop-b x1")
	})
}

func TestLargeCommitIsDeliveredWhole(t *testing.T) {
	withCluster(t, api.NotifySettings{}, func(c *testCluster) {
		var changes []state.Change
		var want []string
		for i := range 2*maxBatch + 1 {
			name := fmt.Sprintf("s%03d", i)
			changes, want = append(changes, finished(name, state.Deployed)), append(want, "deployed "+name+" x1")
		}
		c.apply(changes...)
		c.expect(10*time.Second, want...)
	})
}

func TestRetryAfterIsHonored(t *testing.T) {
	withCluster(t, api.NotifySettings{}, func(c *testCluster) {
		c.locked(func() { c.failure = &statusError{429, 10 * time.Minute} })
		c.apply(nodeLost)
		c.locked(func() { c.failure = nil })
		c.expect(9 * time.Minute)
		c.expect(2*time.Minute, "node-lost n1 x1")
	})
}

func TestDriftBlocksAndBackups(t *testing.T) {
	withCluster(t, api.NotifySettings{}, func(c *testCluster) {
		c.apply(state.Set("1", state.Event{Kind: "drift", Stack: "shop"}))
		denied := state.Wanted{Decision: state.DecisionBlocked, Reasons: []state.Reason{{ID: "policy.denied"}}}
		c.apply(state.Set("wiki", state.Stack{Name: "wiki", Wanted: denied}))
		c.expect(time.Hour, "drift shop x1", "blocked wiki x1")
		c.apply(state.Set("db", state.Stack{Name: "db", Applied: &state.Applied{}}))
		for _, age := range []string{"1h", "2h"} {
			notice := api.Notice{Stack: "db", Reason: state.Reason{ID: "backup.failed", Message: age}}
			c.locked(func() { c.notices = []api.Notice{notice} })
			time.Sleep(time.Hour)
		}
		c.locked(func() { c.notices = nil })
		c.expect(time.Hour, "backup db x1", "recovered db x1")
	})
}

func TestBlockedDeploymentIsWithdrawn(t *testing.T) {
	withCluster(t, api.NotifySettings{Severity: api.NotifySeverityWarning}, func(c *testCluster) {
		broken := state.Wanted{Decision: state.DecisionFailed, Reasons: []state.Reason{{ID: catalog.RenderFailed}}}
		for range 2 {
			c.apply(state.Set("shop", state.Stack{Name: "shop", Applied: &state.Applied{}, Wanted: broken}))
			c.apply(finished("shop", state.Deployed))
		}
		c.expect(time.Hour, "blocked shop x1", "recovered shop x1")
	})
}

func TestRemovalsNameTheirVolumes(t *testing.T) {
	withCluster(t, api.NotifySettings{}, func(c *testCluster) {
		removal := func(key, stack, source, reason, message string) state.Change {
			return state.Set(key, state.Event{
				Kind: "remove", Stack: stack, Source: source, Reason: state.Reason{ID: reason, Message: message},
			})
		}
		c.apply(removal("1", "wiki", "apps", "prune", ""), removal("2", "wiki-pr-1", "apps#1", "prune", ""))
		c.apply(removal("3", "wiki", "", "volume.removed", "wiki_pages"), removal("4", "wiki", "", "volume.removed", "wiki_db"),
			removal("5", "wiki-pr-1", "", "volume.removed", "wiki-pr-1_db"))
		c.expect(time.Minute, "removed wiki x1", "removed wiki x1", "removed wiki x1")
		got := observe(c.View(), api.Evidence{}, time.Now()).occurrences["removed/wiki"]
		if len(got) != 3 || got[1].Message != "wiki_pages" || got[1].Severity != api.NotifySeverityWarning {
			t.Errorf("observed %+v", got)
		}
	})
}

func TestPartlyRejectedMailIsSentOnce(t *testing.T) {
	withCluster(t, api.NotifySettings{}, func(c *testCluster) {
		c.locked(func() { c.failure = &rejectedError{[]string{"b@example.org"}} })
		c.apply(nodeLost)
		c.expect(time.Hour)
		c.locked(func() {
			if len(c.attempts) != 1 {
				t.Errorf("%d attempts", len(c.attempts))
			}
		})
		if len(failureNotices(c.View())) != 1 {
			t.Error("the rejected recipient is not reported")
		}
	})
}

func TestRemovalNamesItsCommit(t *testing.T) {
	withCluster(t, api.NotifySettings{}, func(c *testCluster) {
		end := state.Event{Kind: "remove", Stack: "wiki", Reason: state.Reason{ID: "prune"}}
		start, back := end, state.Event{Kind: "accept", Stack: "wiki"}
		start.Revision.Commit = "c2"
		for i, want := range []string{"c2", ""} { // the second time, its source is removed
			c.apply(state.Set(fmt.Sprint(i, "a"), []state.Event{start, back}[i]), state.Set(fmt.Sprint(i, "b"), end))
			got := observe(c.View(), api.Evidence{}, time.Now()).occurrences["removed/wiki"]
			if len(got) == 0 || got[len(got)-1].Commit != want {
				t.Errorf("observed %+v, want the commit %q", got, want)
			}
		}
	})
}

func TestEachRemovalIsSentOnce(t *testing.T) {
	withCluster(t, api.NotifySettings{}, func(c *testCluster) {
		for round := range 2 {
			removal := state.Event{Kind: "remove", Stack: "wiki", Reason: state.Reason{ID: "prune"}}
			c.apply(state.Set("wiki", state.Stack{Name: "wiki", Removing: true}), state.Set(fmt.Sprint(round, "a"), removal))
			stack, _ := c.View().Stacks.Get("wiki")
			c.apply(state.Delete[state.Stack]("wiki", stack.Version), state.Set(fmt.Sprint(round, "b"), removal))
			c.expect(time.Minute, "removed wiki x1")
		}
	})
}

func TestOutageAfterARecoveryIsSentAtOnce(t *testing.T) {
	withCluster(t, api.NotifySettings{}, func(c *testCluster) {
		c.apply(nodeLost)
		c.apply(nodeBack)
		c.expect(6*time.Minute, "node-lost n1 x1", "recovered n1 x1")
		c.apply(nodeLost)
		c.expect(0, "node-lost n1 x1")
	})
}

func TestDeploymentThatEndsTwiceIsSentOnce(t *testing.T) {
	withCluster(t, api.NotifySettings{}, func(c *testCluster) {
		end := func(started time.Time) {
			outcome := state.Outcome{Kind: state.Deployed, Started: started, Ended: time.Now()}
			c.apply(state.Set("shop", state.Stack{Name: "shop", Applied: &state.Applied{}, Outcome: outcome}))
		}
		started := time.Now()
		end(started)
		end(started)
		c.expect(0, "deployed shop x1")
		end(time.Now())
		c.expect(0, "deployed shop x1")
	})
}

func TestPendingTimeSurvivesAnElection(t *testing.T) {
	withCluster(t, api.NotifySettings{Delay: new(manifest.Duration(defaultDelay))}, func(c *testCluster) {
		c.apply(nodeLost)
		c.expect(time.Minute)
		c.elect()
		c.expect(25 * time.Second)
		c.expect(5*time.Second, "node-lost n1 x1") // without a log entry to wake it
	})
}

func TestDrainedNodeMayBeAwayForAnHour(t *testing.T) {
	withCluster(t, api.NotifySettings{}, func(c *testCluster) {
		c.apply(state.Set("n1", state.Node{Name: "n1", Availability: state.Drained, Gone: &state.Gone{Since: time.Now()}}))
		c.expect(59 * time.Minute)
		c.expect(time.Minute, "node-lost n1 x1")
	})
}

func TestRepeatedDriftIsGrouped(t *testing.T) {
	withCluster(t, api.NotifySettings{}, func(c *testCluster) {
		for i := range 4 {
			c.apply(state.Set(fmt.Sprint(i), state.Event{Kind: "drift", Stack: "shop"}))
		}
		c.expect(time.Minute, "drift shop x1")
		c.expect(5*time.Minute, "drift shop x3")
	})
}
