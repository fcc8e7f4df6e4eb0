package measure

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A service that was scaled down to one task has no stable one left at a step: that is told, and counts, so that the analysis comes to an end. One that is not well for a moment
// is waited for.
func TestNothingToCompareWith(t *testing.T) {
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `{"status": "success", "data": {"resultType": "scalar", "result": [1, "1"]}}`)
	}))
	t.Cleanup(srv.Close)
	next := manifest.Service{Name: "web", Canary: []manifest.CanaryStep{{Weight: 20}, {Analysis: []manifest.Metric{
		{Name: "errors", Prometheus: srv.URL, Query: "errors", Success: "<= 1.2 * stable", Count: 5, Timeout: manifest.Duration(time.Minute)}}}}}
	facts := statetest.New()
	put := func(changes ...state.Change) {
		t.Helper()
		if res, err := facts.Try(time.Unix(1, 0).UTC(), []state.Item{changes}); err != nil || len(res.Refused) > 0 {
			t.Fatal(err, res.Refused)
		}
	}
	task := func(slot int, spec string, phase state.Phase) {
		id := state.TaskID("shop", "web", slot, slot)
		put(state.Set(id, state.Task{ID: id, Stack: "shop", Service: "web", Slot: slot, Gen: slot, Spec: spec, Desired: state.DesiredRun}), state.Set(id, state.Report{Phase: phase, Health: state.HealthHealthy}))
	}
	put(state.Set("new", state.Spec{Service: next}), state.Set("shop/web", state.Service{Target: "new", Stable: "old", Stage: 1}))
	task(1, "new", state.PhaseRunning)
	found := func(want rollout.Finding, why string) {
		t.Helper()
		if got, said := (&controller{}).evaluateMetric(t.Context(), facts.View(), measurement{service: "shop/web", target: "new", stage: 1}); got != want || said != why {
			t.Errorf("it is %q: %s; want %q: %s", got, said, want, why)
		}
	}
	found(rollout.Inconclusive, "no stable task is left to compare with")
	task(2, "old", state.PhaseWaiting)
	found(rollout.Unmeasured, "no task is ready")
	task(2, "old", state.PhaseRunning)
	found(rollout.Succeeded, "1 is <= 1.2 * stable (stable: 1)")
}
