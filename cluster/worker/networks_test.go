package worker

import (
	"errors"
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestCreationWaitsWhileATaskLeavesTheOldNetwork(t *testing.T) {
	create := converge.Action{Task: "shop/web.1.2", Verb: converge.Create}
	const job = "shop/migrate.1.1"
	for name, test := range map[string]struct {
		refused   string
		verb      converge.Verb // of the job, in this pass
		isBusy    bool
		isStarted bool
	}{
		"the removal starts":         {refused: "front", verb: converge.Remove},
		"the job is reaped":          {refused: "front", verb: converge.Reap},
		"the removal is in progress": {refused: "front", isBusy: true},
		"nothing will free it":       {refused: "front", isStarted: true},
		"another network is refused": {refused: "back", isBusy: true, isStarted: true},
	} {
		w := New(Config{Node: "n1"})
		w.networkErrors = map[string]error{test.refused: errors.New("it exists with another subnet")}
		w.memoryOf(job).Network = true
		w.memoryOf(job).Busy = test.isBusy
		var web converge.Assignment
		web.Spec.Networks = []manifest.Attachment{{Network: "front"}}
		actions := []converge.Action{create, {Task: job, Verb: test.verb}}
		got := w.withoutEarlyCreations(actions, map[string]*converge.Assignment{create.Task: &web})
		isStarted := slices.ContainsFunc(got, func(a converge.Action) bool { return a.Task == create.Task })
		if isStarted != test.isStarted || got[len(got)-1].Task != job {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}
