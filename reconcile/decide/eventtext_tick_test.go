package decide_test

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/jobs"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestFrequentTicksAreNoEvents(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	for interval, want := range map[time.Duration]int{time.Minute: 1, time.Hour: 2} {
		s := statetest.New()
		job := state.Service{Gen: 1, Ticks: &state.Ticks{Until: now, Next: now.Add(interval)}}
		if _, err := s.Try(now, []state.Item{{state.Set("shop/job", job)}}); err != nil {
			t.Fatal(err)
		}
		plan := plan.Plan{Steps: []plan.Step{
			{Stack: "shop", Service: "job", Reason: state.Reason{ID: jobs.ReasonTick}},
			{Stack: "shop", Service: "job", Reason: state.Reason{ID: catalog.JobMissed}},
		}}
		if decide.WordEvents(s.View(), &plan); len(plan.Steps) != want {
			t.Errorf("every %s: the events are %v, want %d", interval, plan.Steps, want)
		}
	}
}
