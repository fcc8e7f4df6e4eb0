package decide_test

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestRollbackTarget(t *testing.T) {
	stack := state.Stack{History: []state.Outcome{
		{Kind: state.Deployed, Revision: manifest.Revision{Commit: "cccc"}, Release: "collected"},
		{
			Kind: state.RolledBack, Revision: manifest.Revision{Commit: "eeee"}, Release: "bad secret",
			Trigger: state.Trigger{Kind: state.TriggerSecret},
		},
		{Kind: state.RolledBack, Revision: manifest.Revision{Commit: "bbbb"}, Release: "bad commit"},
		{Kind: state.RolledBack, Revision: manifest.Revision{Commit: "aaaa"}, Release: "bad variable"},
		{Kind: state.Deployed, Revision: manifest.Revision{Commit: "aaaa"}, Release: "good"},
	}}
	store := statetest.New()
	for _, o := range stack.History[1:] {
		if _, err := store.Try(time.Unix(1, 0), []state.Item{{state.Set(o.Release, state.Release{})}}); err != nil {
			t.Fatal(err)
		}
	}
	for commit, want := range map[string]string{"": "good", "aa": "good", "bb": "bad commit", "cc": "", "dd": "", "ee": ""} {
		got, found := operate.RollbackTarget(store.View(), stack, commit)
		if got.Release != want || found != (want != "") {
			t.Errorf("commit %q selects %q (%t), want %q", commit, got.Release, found, want)
		}
	}
	// After a revert, the release that runs is also in the history.
	stack.Outcome = state.Outcome{Kind: state.Deployed, Release: "bad commit"}
	stack.History = append([]state.Outcome{stack.Outcome}, stack.History...)
	if got, _ := operate.RollbackTarget(store.View(), stack, ""); got.Release != "good" {
		t.Errorf("a rollback after a revert selects %q", got.Release)
	}
}
