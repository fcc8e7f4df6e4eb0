package main

import (
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestProgressHasOneLinePerStep(t *testing.T) {
	waits := func(ready int, text string) api.Progress {
		return api.Progress{Desired: 2, Updated: 2, Ready: ready, Reason: state.Reason{ID: "depends_on.waiting", Message: text}}
	}
	starts := func(why state.Reason) api.Progress {
		return api.Progress{Desired: 2, Updated: 2, Ready: 1, Reason: why}
	}
	printed := progressLog{}
	for _, step := range []struct {
		progress api.Progress
		want     string
	}{
		{waits(0, "web waits"), "2 of 2 tasks updated, 0 ready: web waits [depends_on.waiting]"},
		{waits(0, "web still waits"), ""},
		{waits(1, "web waits"), "2 of 2 tasks updated, 1 ready"},
		{starts(state.Reason{ID: "task.starting", Message: "is still starting: curl: (7) Failed to connect"}), ""},
		{starts(state.Reason{ID: "task.unready", Message: "fails its readiness probe: 503"}), ""},
		{
			starts(state.Reason{ID: "task.starting", Message: "has never passed its health check"}.Advise("fix it")),
			"2 of 2 tasks updated, 1 ready: has never passed its health check; fix it [task.starting]",
		},
		{api.Progress{Desired: 2, Updated: 2, Ready: 2, IsWatched: true}, "the new version serves; watching it for failures"},
		{api.Progress{Desired: 2, Updated: 2, Ready: 2}, ""},
		{api.Progress{End: api.EndDeployed}, "Deployed"},
	} {
		if got := printed.next(step.progress); got != step.want {
			t.Errorf("got %q, want %q", got, step.want)
		}
	}
}
