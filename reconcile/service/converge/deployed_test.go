package converge_test

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// pair is a deployed service, and a dependency that is starting.
type pair struct {
	web, db manifest.Service
	stable  string
	desired state.Desired
	report  state.Report
	hold    state.Hold
}

const dbDeadline = time.Minute

func newPair() *pair {
	p := &pair{stable: "web", report: state.Report{Phase: state.PhaseRunning, Health: state.HealthStarting}}
	p.desired = state.DesiredRun
	p.web = manifest.Service{Name: "web", Replicas: 1, Containers: []manifest.Container{{Name: "web"}}}
	p.web.DependsOn = []manifest.Dependency{{Service: "db", Condition: manifest.Healthy}}
	p.web.Restart.Condition = manifest.RestartAny
	p.db = manifest.Service{Name: "db", Replicas: 1, Containers: []manifest.Container{{Name: "db"}}}
	p.db.Update.Deadline = manifest.Duration(dbDeadline)
	return p
}

func (p *pair) waits(t *testing.T, gates *converge.Gates, after time.Duration) bool {
	t.Helper()
	item := state.Item{
		state.Set("db", state.Spec{Service: p.db}),
		state.Set("shop/db", state.Service{Target: "db", Stable: "db"}),
		state.Set("shop/web", state.Service{Target: "web", Stable: p.stable}),
		state.Set("shop/db.1.1", state.Task{ID: "shop/db.1.1", Stack: "shop", Service: "db", Spec: "db", Desired: state.DesiredRun}),
	}
	if p.hold.Reason.ID != "" {
		item = append(item, state.Holds.Set("shop/owner", p.hold))
	}
	s := statetest.New()
	if _, err := s.Try(time.Unix(1, 0), []state.Item{item}); err != nil {
		t.Fatal(err)
	}
	task := state.Task{ID: "shop/web.1.1", Stack: "shop", Service: "web", Spec: "web", Desired: p.desired}
	assigned := []converge.Assignment{{Task: task, Spec: p.web}}
	gates.Set(s.View(), assigned, func(state.Task) state.Report { return p.report }, time.Unix(100, 0).Add(after))
	return assigned[0].Gate.ID != ""
}

func TestWaitsOfADeployedVersion(t *testing.T) {
	for name, c := range map[string]struct {
		change        func(*pair)
		atFirst, late bool
	}{
		"starting":         {func(*pair) {}, true, false},
		"stopped":          {func(p *pair) { p.hold.Reason.ID = "service.stopped" }, false, false},
		"failed":           {func(p *pair) { p.report.Phase = state.PhaseFailed }, false, false},
		"without its disk": {func(p *pair) { p.report.Reason.ID = "volume.data-missing" }, false, false},
		"backup":           {func(p *pair) { p.hold = state.Hold{Reason: state.Reason{ID: "volume.held"}, Backup: "1"} }, true, false},
		"restore":          {func(p *pair) { p.hold.Reason.ID = "volume.held" }, true, true},
		"VPN":              {func(p *pair) { p.db.Main().CapAdd = []string{"NET_ADMIN"} }, true, true},
		"shared namespace": {func(p *pair) { p.web.Main().PIDFrom.Service = "db" }, true, true},
		"no restart":       {func(p *pair) { p.web.Restart.Condition = manifest.RestartNever }, true, true},
		"limited restarts": {func(p *pair) { p.web.Restart.MaxAttempts = 3 }, true, true},
		"job":              {func(p *pair) { p.web.Mode = manifest.ReplicatedJob }, true, true},
		"new version":      {func(p *pair) { p.stable = "older" }, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPair()
			c.change(p)
			gates := new(converge.Gates)
			if got := p.waits(t, gates, 0); got != c.atFirst {
				t.Errorf("it waits at first: %t, want %t", got, c.atFirst)
			}
			if got := p.waits(t, gates, dbDeadline); got != c.late {
				t.Errorf("it waits after the deadline: %t, want %t", got, c.late)
			}
		})
	}
}

func TestADependencyGetsOneDeadlineForEachOutage(t *testing.T) {
	p := newPair()
	gates := new(converge.Gates)
	p.waits(t, gates, 0)
	p.report.Attempt++
	if p.waits(t, gates, dbDeadline) || p.waits(t, gates, dbDeadline+time.Second) {
		t.Error("a restart of the dependency has extended the wait")
	}
	p.desired = state.DesiredStop
	p.waits(t, gates, dbDeadline+time.Second)
	p.desired = state.DesiredRun
	if p.waits(t, gates, dbDeadline+time.Second) {
		t.Error("a stop and a start of the dependent have extended the wait")
	}
	p.report.Health = state.HealthHealthy
	p.waits(t, gates, 2*dbDeadline)
	p.report.Health = state.HealthStarting
	if !p.waits(t, gates, 3*dbDeadline) {
		t.Error("a dependency that had recovered is not awaited again")
	}
}
