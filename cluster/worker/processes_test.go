package worker

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
)

func TestProcessLimitIsReportedWhileForksFail(t *testing.T) {
	now := time.Now()
	w := &Worker{
		containersByID: map[string]runtime.Container{"old": {StartedAt: now.Add(-time.Hour)}, "young": {StartedAt: now.Add(-time.Minute)}},
		containers:     []converge.Container{{ID: "old", Task: "a", Phase: converge.Running}, {ID: "young", Task: "b", Phase: converge.Running}},
	}
	w.noteRefusedForks(map[string]int64{"young": 1}, now)
	if got := w.processLimitWarnings(now); len(got) != 1 || got["b"].ID != catalog.TaskProcessLimit {
		t.Errorf("for a container that has just started: %+v", got)
	}
	for _, step := range []struct {
		after      time.Duration
		count      int64
		isReported bool
	}{
		{0, 5, false}, // they may be from long before the agent started
		{time.Minute, 5, false},
		{time.Minute, 6, true},
		{forkMemory - time.Second, 6, true},
		{time.Second, 6, false},
	} {
		now = now.Add(step.after)
		w.noteRefusedForks(map[string]int64{"old": step.count}, now)
		if got := w.processLimitWarnings(now)["a"]; (got.ID == catalog.TaskProcessLimit) != step.isReported {
			t.Errorf("%+v: got %+v", step, got)
		}
	}
}
