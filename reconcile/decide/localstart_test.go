package decide_test

import (
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// stopLocally does what n1 does for a stop of web, and returns the function that ends the stop.
func stopLocally(r *world.Shop) (start func()) {
	records := state.LocalStops.OnNode("n1")
	stop := state.LocalStop{Request: "1", Why: "stopped by root"}
	r.Put(records.Set("shop/web", stop))
	for _, t := range r.TasksOf("web") {
		r.Put(state.Set(t.ID, state.Report{Node: "n1", Phase: state.PhaseWaiting, Attempt: 2, Reason: stop.Reason()}))
	}
	r.Do("decide", "")
	return func() {
		stop.IsEnded = true
		r.Put(records.Set("shop/web", stop))
	}
}

func decideWithoutNodes(r *world.Shop) {
	for range 5 {
		r.Do("decide", "")
	}
}

func TestLocalStartReplacesOutdatedTasks(t *testing.T) {
	for words, want := range map[string]struct{ failures, images string }{
		"":                 {"", "web:2 web:2"},
		"canary=1,promote": {"shop open", "web:2 web:1"},
	} {
		t.Run(words, func(t *testing.T) {
			r := world.NewShop(t, "shop listed=n1\n web web:1 replicas=2 "+words)
			old := r.TasksOf("web")
			start := stopLocally(r)
			r.Do("commit c9", "shop listed=n1\n web web:2 replicas=2 "+words)
			decideWithoutNodes(r)
			expectImages(r, "web:1 web:1") // a start without a leader needs them
			start()
			decideWithoutNodes(r)
			for _, task := range old {
				if got := r.View().Tasks.Ref(task.ID).Value.Desired; got != state.DesiredStop {
					t.Errorf("%s is still desired to %s", task.ID, got)
				}
			}
			r.Expect(want.failures)
			expectImages(r, want.images)
		})
	}
}

func TestLocalStartResumesCurrentTasks(t *testing.T) {
	r := world.NewShop(t, "shop listed=n1\n web web:1")
	old := r.TasksOf("web")[0]
	stopLocally(r)()
	decideWithoutNodes(r)
	if got := r.View().Services.Ref("shop/web").Value.Hold; got != state.HoldResuming {
		t.Errorf("before its task is ready, the service's hold is %q", got)
	}
	r.Expect("")
	if got := r.View().Services.Ref("shop/web").Value.Hold; got != "" || r.TasksOf("web")[0].ID != old.ID {
		t.Errorf("the hold is %q, and the tasks are:\n%s", got, r.Do("tasks", ""))
	}
}
