package decide_test

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// stopLocally does what n1 does for a stop of web, and returns the function that ends the stop.
func (r *releaseWorld) stopLocally() (start func()) {
	records := state.LocalStops.OnNode("n1")
	stop := state.LocalStop{Request: "1", Why: "stopped by root"}
	r.put(records.Set("shop/web", stop))
	for _, t := range r.tasksOf("web") {
		r.put(state.Set(t.ID, state.Report{Node: "n1", Phase: state.PhaseWaiting, Attempt: 2, Reason: stop.Reason()}))
	}
	r.do("decide", "")
	return func() {
		stop.IsEnded = true
		r.put(records.Set("shop/web", stop))
	}
}

func (r *releaseWorld) decideWithoutNodes() {
	for range 5 {
		r.do("decide", "")
	}
}

func TestLocalStartReplacesOutdatedTasks(t *testing.T) {
	for words, want := range map[string]struct{ failures, images string }{
		"":                 {"", "web:2 web:2"},
		"canary=1,promote": {"shop open", "web:2 web:1"},
	} {
		t.Run(words, func(t *testing.T) {
			r := newReleaseWorld(t, "shop listed=n1\n web web:1 replicas=2 "+words)
			old := r.tasksOf("web")
			start := r.stopLocally()
			r.do("commit c9", "shop listed=n1\n web web:2 replicas=2 "+words)
			r.decideWithoutNodes()
			r.expectImages("web:1 web:1") // a start without a leader needs them
			start()
			r.decideWithoutNodes()
			for _, task := range old {
				if got := r.view().Tasks.Ref(task.ID).Value.Desired; got != state.DesiredStop {
					t.Errorf("%s is still desired to %s", task.ID, got)
				}
			}
			r.expect(want.failures)
			r.expectImages(want.images)
		})
	}
}

func TestLocalStartResumesCurrentTasks(t *testing.T) {
	r := newReleaseWorld(t, "shop listed=n1\n web web:1")
	old := r.tasksOf("web")[0]
	r.stopLocally()()
	r.decideWithoutNodes()
	if got := r.view().Services.Ref("shop/web").Value.Hold; got != state.HoldResuming {
		t.Errorf("before its task is ready, the service's hold is %q", got)
	}
	r.expect("")
	if got := r.view().Services.Ref("shop/web").Value.Hold; got != "" || r.tasksOf("web")[0].ID != old.ID {
		t.Errorf("the hold is %q, and the tasks are:\n%s", got, r.do("tasks", ""))
	}
}
