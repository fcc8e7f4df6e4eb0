package api

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A canary that waits for a person is the end of the way to its own revision. A newer one whose turn has yet to come, after a hook or a dependency, takes its place, and is waited for.
func TestProgressPastACanaryOfBefore(t *testing.T) {
	f := newFake()
	canary := manifest.Service{Name: "web", Containers: []manifest.Container{{Name: "web"}}, Replicas: 2, Canary: []manifest.CanaryStep{{Replicas: 1}, {Promote: true}}}
	next := canary
	next.Replicas = 3
	for _, c := range []struct {
		target string
		want   Ending
	}{{"old", ""}, {"new", EndBlocked}} {
		f.apply(t, state.Set("old", state.Spec{Service: canary}), state.Set("new", state.Spec{Service: next}), state.Set("r2", state.Release{Services: map[string]string{"web": "new"}}),
			state.Set("home", state.Source{Name: "home"}),
			state.Set("shop", state.Stack{Name: "shop", Source: "home", Applied: &state.Applied{Release: "r2"}, Wanted: state.Wanted{Release: "r2", Decision: state.DecisionAccepted}}),
			state.Set("shop/web", state.Service{Target: c.target, Stable: "before", Step: state.StepUpdating, Stage: 1}))
		j := journey{source: "home"}
		if all, _ := j.poll(f.View()); len(all) != 1 || all[0].End != c.want {
			t.Errorf("the canary of %s waits: %+v", c.target, all)
		}
	}
}

// A stack with sync windows follows a moment after its revision was accepted: who waits for that is not told how the one before it ended.
func TestJourneyOfAStackThatFollowsAMomentLater(t *testing.T) {
	f := newFake()
	stack := state.Stack{
		Name: "shop", Source: "home", Wanted: state.Wanted{Release: "r2", Decision: state.DecisionAccepted},
		Applied: &state.Applied{Release: "r1"}, Outcome: state.Outcome{Release: "r1", Kind: state.Deployed},
	}
	f.apply(t, state.Set("r1", state.Release{}), state.Set("r2", state.Release{}), state.Set("home", state.Source{Name: "home"}), state.Set("shop", stack))
	j := journey{source: "home"}
	end := func() Ending { all, _ := j.poll(f.View()); return all[0].End }
	if got := end(); got != "" {
		t.Errorf("before it follows: %s", got)
	}
	stack.History, stack.Outcome, stack.Applied = []state.Outcome{stack.Outcome}, state.Outcome{Release: "r2"}, &state.Applied{Release: "r2"}
	f.apply(t, state.Set("shop", stack))
	if got := end(); got != "" {
		t.Errorf("while it is rolled out: %s", got)
	}
	stack.Outcome.Kind = state.RolledBack
	f.apply(t, state.Set("shop", stack))
	if got := end(); got != Ending(state.RolledBack) {
		t.Errorf("at its end: %s", got)
	}
}

// The machine is off for a night, and the log's time with it: people are told the time of their clocks, for what was before that night and for what came after it.
func TestTimesAreThoseOfTheClocks(t *testing.T) {
	f := newFake()
	evening := time.Date(2026, 1, 2, 15, 0, 0, 0, time.UTC) // when fake applies all
	morning := evening.Add(time.Minute)                     // log time
	const night = 8 * time.Hour
	f.apply(t,
		state.Set(state.EventKey(evening.Add(-time.Hour), 0), state.Event{Time: evening.Add(-time.Hour), Kind: "accept"}),
		state.Set(state.EventKey(morning, 0), state.Event{Time: morning.Add(night), Kind: "accept"}),
		state.Set(state.EventKey(morning.Add(time.Minute), 0), state.Event{Time: morning.Add(night + time.Minute + time.Second), Kind: "finish"}),
		state.Set("db", state.Secret{}))
	c := status.CalendarOf(f.View())
	for at, want := range map[time.Time]time.Time{
		{}:                            {},
		evening.Add(-2 * time.Hour):   evening.Add(-2 * time.Hour),
		evening:                       evening,
		morning:                       morning.Add(night),
		morning.Add(-time.Second):     morning.Add(night - time.Second), // what the event tells of
		morning.Add(30 * time.Minute): morning.Add(night + 30*time.Minute),
	} {
		if got := c.Wall(at); !got.Equal(want) {
			t.Errorf("%s: got %s, want %s", at, got, want)
		}
	}
	f.apply(t, state.Put("n9", 0, state.Node{Name: "far", Gone: &state.Gone{Since: morning.Add(30 * time.Minute)}}))
	if n, err := nodeOf(f.View(), nodesOf(f.View()), "far"); err != nil || !n.Gone.Since.Equal(morning.Add(night+30*time.Minute)) {
		t.Errorf("a node that is gone: got %+v, %v", n.Gone, err)
	}
	if got := secretsOf(f.View())[0].Since; !got.Equal(evening) {
		t.Errorf("a secret: got %s", got)
	}
}

// Log time resumes at the last entry, so the first event after an outage follows that entry by a moment. The outage must
// not move what happened before it.
func TestOutageKeepsEarlierTimes(t *testing.T) {
	deployed := time.Date(2026, 1, 2, 15, 0, 0, 0, time.UTC)
	for _, test := range []struct {
		kind            string
		outage          time.Duration
		runEnd, outcome time.Time
	}{
		{"standstill", 8 * time.Hour, deployed.Add(time.Minute), deployed.Add(time.Minute)},
		{"accept", 10 * time.Second, deployed.Add(time.Second), deployed}, // too short for an event of its own
	} {
		f, resumed := newFake(), test.runEnd.Add(time.Millisecond)
		f.apply(t,
			state.Set(state.EventKey(deployed, 0), state.Event{Time: deployed, Kind: "finish"}),
			state.Set(state.EventKey(resumed, 0), state.Event{Time: resumed.Add(test.outage), Kind: test.kind}))
		got := convertStack(status.CalendarOf(f.View()), status.StackStatus{
			Outcome:  state.Outcome{Ended: test.outcome},
			Services: []status.ServiceStatus{{Tasks: []status.TaskStatus{{Since: test.runEnd}, {Since: resumed}}}},
		})
		tasks := got.Services[0].Tasks
		if !got.Outcome.Ended.Equal(test.outcome) || !tasks[0].Since.Equal(test.runEnd) {
			t.Errorf("an outage of %s moved the outcome to %s and the run to %s", test.outage, got.Outcome.Ended, tasks[0].Since)
		}
		if want := resumed.Add(test.outage); !tasks[1].Since.Equal(want) {
			t.Errorf("after an outage of %s: got %s, want %s", test.outage, tasks[1].Since, want)
		}
	}
}
