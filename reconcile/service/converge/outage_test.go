package converge

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestOutageSpansItsStreak(t *testing.T) {
	up := state.Report{Phase: state.PhaseRunning, Health: state.HealthHealthy}
	looping := up
	looping.Reason.ID = catalog.TaskCrashLoop
	joined := looping
	joined.Reason.Cause.Code = state.CauseJoined
	down := state.Report{Phase: state.PhaseWaiting, Failures: 1}
	sick := state.Report{Phase: state.PhaseRunning, Health: state.HealthUnhealthy}
	type reports = map[int64]state.Report // by second
	for name, c := range map[string]struct {
		reports reports
		want    state.Outage
	}{
		"first start":   {reports{1: {Phase: state.PhasePulling}, 5: up}, state.Outage{}},
		"still down":    {reports{1: up, 10: down, 11: up, 12: down, 70: down}, state.Outage{BeganUnix: 10, LatestUnix: 12}},
		"served again":  {reports{1: up, 10: down, 11: up, 12: down, 90: looping, 700: up}, state.Outage{BeganUnix: 10, LatestUnix: 12, EndedUnix: 90}},
		"slow loop":     {reports{1: up, 10: down, 11: looping, 200: down}, state.Outage{BeganUnix: 10, LatestUnix: 200}},
		"another crash": {reports{1: up, 10: down, 11: up, 200: down}, state.Outage{BeganUnix: 200}},
		"joined":        {reports{1: up, 10: joined, 20: joined, 30: up}, state.Outage{BeganUnix: 10, EndedUnix: 30}},
		"health check":  {reports{1: up, 10: sick, 20: down}, state.Outage{BeganUnix: 10, Margin: manifest.Duration(45 * time.Second)}},
	} {
		p := taskPlanner{in: &Input{}, a: &Assignment{}}
		p.mem.Timing = manifest.Health{Interval: manifest.Duration(10 * time.Second), Timeout: manifest.Duration(5 * time.Second), Retries: 3}
		for second := range int64(1000) {
			if rep, exists := c.reports[second]; exists {
				p.in.Now = time.Unix(second, 0)
				rep.Outage = p.trackOutage(&rep)
				p.a.Last = rep
			}
		}
		if got := p.a.Last.Outage; got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestOutageBeginsWithAnExitThatTheAgentHasMissed(t *testing.T) {
	c := crashed("web", time.Hour)
	c.Exited = exitTime.Add(-time.Minute)
	if _, rep := afterExit(Memory{}, c); rep.Outage.BeganUnix != c.Exited.Unix() {
		t.Errorf("got %+v", rep.Outage)
	}
}

func TestRecoveryIsDatedWhenTheTaskRanAgain(t *testing.T) {
	stable := state.Report{Phase: state.PhaseRunning, Health: state.HealthHealthy, Outage: state.Outage{BeganUnix: 100, EndedUnix: 378}}
	looping := stable
	looping.Reason.ID = catalog.TaskCrashLoop
	events := Events(state.Task{}, looping, stable)
	if len(events) != 1 || events[0].Occurred.Unix() != 378 || !strings.Contains(events[0].Reason.Message, "4m38s") {
		t.Errorf("got %+v", events)
	}
}

func TestCleanExitAfterAUsefulRunIsRoutine(t *testing.T) {
	for _, c := range []struct {
		ran       time.Duration
		code      int
		isRoutine bool
	}{{20 * time.Second, 0, true}, {time.Second, 0, false}, {20 * time.Second, 1, false}} {
		container := crashed("web", c.ran)
		container.ExitCode = c.code
		_, rep := afterExit(Memory{}, container)
		if rep.Outage.Routine != c.isRoutine {
			t.Errorf("%+v: got %+v", c, rep)
		}
		for reason, stays := range map[string]bool{catalog.TaskStarting: c.isRoutine, catalog.TaskUnhealthy: false} {
			p := taskPlanner{in: &Input{}, a: &Assignment{Last: rep}}
			if got := p.trackOutage(&state.Report{Reason: state.Reason{ID: reason}}); got.Routine != stays {
				t.Errorf("%+v, then %s: got %+v", c, reason, got)
			}
		}
	}
}
