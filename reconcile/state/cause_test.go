package state

import "testing"

// Each question has the same answer for a released sentence, and for a cause code with any other message.
func TestCausesReplaceSentences(t *testing.T) {
	const reworded = "stack-like words about blog/db.1.1"
	failure := Cause{Service: "web", Task: "shop/web.1.2", Summary: "exited with code 3"}
	for _, why := range []Reason{{Message: "shop/web.1.2: exited with code 3"}, {Message: reworded, Cause: failure}} {
		if why.Task("shop") != failure.Task || why.Summary() != failure.Summary || why.IsOfOtherStack() || why.IsOfJoined() {
			t.Errorf("%+v: task %q, summary %q", why, why.Task("shop"), why.Summary())
		}
	}
	for _, why := range []Reason{{Message: "stack db, which it depends on, stalled"}, {Cause: Cause{Code: CauseOtherStack}}} {
		if !why.IsOfOtherStack() {
			t.Errorf("%+v is not about another stack", why)
		}
	}
	if (Reason{Message: "stack ", Cause: Cause{Code: CauseOwnStack}}).IsOfOtherStack() {
		t.Error("the message overrides the code")
	}
	for _, why := range []Reason{{Message: "has a failing joined service: x"}, {Cause: Cause{Code: CauseJoined}}} {
		if !why.IsOfJoined() {
			t.Errorf("%+v is not about a joined service", why)
		}
	}
	for _, r := range []Report{{Reason: Reason{Message: "a was stopped; b was stopped"}}, {Stopped: []string{"a", "b"}}} {
		if !r.HasStopped("b") || r.HasStopped("c") {
			t.Errorf("%+v has the wrong stopped services", r)
		}
	}
	for want, stuck := range map[CauseCode]string{
		CauseRuntime: "containerd is not responding",
		CauseStorage: "cannot write the Raft log: no space left on device",
		CauseNotReplicating: "the log does not reach it, though it is heard: is its clock right, does a firewall let " +
			"the servers through to its port, and does its disk write?",
	} {
		for _, n := range []Node{{Stuck: stuck}, {Stuck: reworded, StuckCause: want}} {
			if got := n.StuckBy(); got != want {
				t.Errorf("%q has the cause %q, want %q", n.Stuck, got, want)
			}
		}
	}
	own := Reason{ID: "task.exited", Message: "it exited", Cause: failure}
	if !own.Restate(reworded).Repeats(own) || !(Reason{Message: "web: it exited"}).Repeats(own) {
		t.Error("a restated reason does not repeat the original")
	}
	other := own
	other.Cause.Service, other.Message = "api", "it exited too"
	if other.Repeats(own) {
		t.Error("a reason about another service repeats one that it happens to include")
	}
}
