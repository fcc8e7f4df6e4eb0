package admission

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestWhenAWaitForChecksIsAProblem(t *testing.T) {
	var wait state.CheckWait
	now := time.Unix(0, 0)
	for i, step := range []struct {
		after          time.Duration
		commit, reason string
		isProblem      bool
	}{
		{0, "a", state.ReasonCheckMissing, false},
		{29 * time.Minute, "a", state.ReasonCheckMissing, false},
		{time.Minute, "a", state.ReasonCheckMissing, true},
		{0, "b", state.ReasonCheckMissing, false},
		{0, "b", state.ReasonCheckPending, false},
		{time.Hour, "b", state.ReasonCheckPending, false},
		{0, "b", state.ReasonCheckUnknown, false}, // a short outage during a long build
		{0, "b", state.ReasonCheckFailed, true},
		{0, "b", state.ReasonCheckPending, true}, // a rerun is no recovery
		{0, "b", state.ReasonCheckSkipped, false},
		{24 * time.Hour, "b", state.ReasonCheckSkipped, false},
		{0, "b", state.ReasonCheckUnknown, false},
		{30 * time.Minute, "b", state.ReasonCheckUnknown, true},
		{0, "c", state.ReasonCheckPending, false},
		{6 * time.Hour, "c", state.ReasonCheckPending, true},
	} {
		now = now.Add(step.after)
		wait = nextWait(wait, state.CheckWait{
			Revision: manifest.Revision{Commit: step.commit}, Reason: state.Reason{ID: step.reason}, Since: now,
		})
		if wait.IsProblem != step.isProblem {
			t.Errorf("step %d: got %+v", i, wait)
		}
	}
}
