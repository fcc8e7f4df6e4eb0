package admission

import (
	"strconv"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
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
		{0, "a", catalog.SourceCheckMissing, false},
		{29 * time.Minute, "a", catalog.SourceCheckMissing, false},
		{time.Minute, "a", catalog.SourceCheckMissing, true},
		{0, "b", catalog.SourceCheckMissing, false},
		{0, "b", catalog.SourceCheckPending, false},
		{time.Hour, "b", catalog.SourceCheckPending, false},
		{0, "b", catalog.SourceCheckUnknown, false}, // a short outage during a long build
		{0, "b", catalog.SourceCheckFailed, true},
		{0, "b", catalog.SourceCheckPending, true}, // a rerun is no recovery
		{0, "b", catalog.SourceCheckSkipped, false},
		{24 * time.Hour, "b", catalog.SourceCheckSkipped, false},
		{0, "b", catalog.SourceCheckUnknown, false},
		{30 * time.Minute, "b", catalog.SourceCheckUnknown, true},
		{0, "c", catalog.SourceCheckPending, false},
		{6 * time.Hour, "c", catalog.SourceCheckPending, true},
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

func TestWaitRemembersTheLastTipsOfItsRef(t *testing.T) {
	var wait state.CheckWait
	see := func(ref, commit string) {
		wait = nextWait(wait, state.CheckWait{Revision: manifest.Revision{Ref: ref, Commit: commit}})
	}
	for i := range 2 * maxTips {
		see("main", strconv.Itoa(i))
		see("main", strconv.Itoa(i))
	}
	if len(wait.Tips) != maxTips || wait.Tips[0] != "39" || wait.Tips[maxTips-1] != "20" {
		t.Errorf("the tips are %v", wait.Tips)
	}
	if see("other", "a"); len(wait.Tips) != 1 {
		t.Errorf("the tips of another branch are %v", wait.Tips)
	}
}
