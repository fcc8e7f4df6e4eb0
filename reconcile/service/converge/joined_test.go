package converge_test

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestOwesStopReport(t *testing.T) {
	ready := func(id, message string) state.Report {
		reason := state.Reason{ID: id, Message: message}
		return state.Report{Phase: state.PhaseRunning, Health: state.HealthHealthy, Reason: reason}
	}
	for name, c := range map[string]struct {
		report state.Report
		owes   bool
	}{
		"nothing reported": {ready("", ""), true},
		"another stopped":  {ready(catalog.TaskJoinedStopped, "webapp was stopped by me"), true},
		"stopped":          {ready(catalog.TaskJoinedStopped, "app was stopped by me"), false},
		"stopped second":   {ready(catalog.TaskJoinedStopped, "db was stopped; app was stopped"), false},
		"another fails":    {ready(catalog.TaskCrashLoop, "db exited with code 1"), false},
		"not ready":        {state.Report{Phase: state.PhaseRunning, Health: state.HealthUnhealthy}, false},
	} {
		if got := converge.OwesStopReport(c.report, "app"); got != c.owes {
			t.Errorf("%s: got %v, want %v", name, got, c.owes)
		}
	}
}
