package worker

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// After a time without a log there may be more to tell than an entry has room for: it goes in one after the other, and in order. Until the log takes it, nobody spins.
func TestMuchToReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &oneLog{state: statetest.New(), fail: errors.New("no quorum")}
		w := New(Config{Node: "n1", Log: log})
		reports := map[string]state.Report{}
		for i := range state.KeepEvents {
			id := fmt.Sprintf("shop/web.%d.1", i+1)
			why := state.Reason{ID: "task.exited", Message: strings.Repeat("x", 250)}
			reports[id] = state.Report{Node: "n1", Phase: state.PhaseWaiting, Reason: why}
			w.pendingEvents = append(w.pendingEvents, state.Event{Kind: "exit", Task: id, Reason: why})
		}
		pass := func() time.Duration {
			var group sync.WaitGroup
			began := time.Now()
			w.proposeReports(t.Context(), &group, log.View(), reports)
			group.Wait()
			w.runPendingEvents()
			return time.Since(began)
		}
		if took := pass(); took < time.Second {
			t.Errorf("what could not be told is tried again after %s", took)
		}
		log.fail = nil
		for range 10 {
			pass()
		}
		if n := log.View().Reports.Len(); n != len(reports) || len(log.events) != state.KeepEvents || len(w.pendingEvents) > 0 {
			t.Fatalf("the log has %d reports and %d events", n, len(log.events))
		}
		for i, e := range log.events {
			if want := fmt.Sprintf("shop/web.%d.1", i+1); e.Task != want {
				t.Fatalf("event %d is of %s, not of %s", i, e.Task, want)
			}
		}
	})
}

// A node that starts without a quorum can report its tasks before it has registered its boot.
func TestRunningTasksAreReportedAgainAfterTheBootIsRegistered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &oneLog{state: statetest.New()}
		w := New(Config{Node: "n1", Log: log})
		reports := map[string]state.Report{
			"shop/web.1.1": {Node: "n1", Phase: state.PhaseRunning},
			"shop/job.1.1": {Node: "n1", Phase: state.PhaseComplete},
		}
		pass := func() {
			var group sync.WaitGroup
			w.proposeReports(t.Context(), &group, log.View(), reports)
			group.Wait()
			w.runPendingEvents()
		}
		versionOf := func(task string) uint64 { return log.View().Reports.Ref(task).Version }
		pass()
		first := versionOf("shop/web.1.1")
		if pass(); versionOf("shop/web.1.1") != first {
			t.Fatal("an unchanged report was repeated without a boot")
		}
		node := state.Node{Name: "n1", Booted: log.View().At.Add(time.Second)}
		if err := log.Report(t.Context(), []state.Item{{state.Set("n1", node)}}, nil); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		pass()
		if versionOf("shop/web.1.1") == first || versionOf("shop/job.1.1") != first {
			t.Error("only the report of the running task must be repeated")
		}
		if time.Since(began) < reportRetryDelay {
			t.Error("the report is repeated without a pause until the log has reached the time of the boot")
		}
	})
}

// Releases before log format 6 reported no spec. Adding it to the report of a finished task would change its time.
func TestAppliedSpecLeavesFinishedReports(t *testing.T) {
	for _, test := range []struct {
		last, now state.Phase
		want      string
	}{
		{state.PhaseComplete, state.PhaseComplete, ""},
		{state.PhaseFailed, state.PhaseFailed, ""},
		{state.PhaseRunning, state.PhaseComplete, "current"},
		{state.PhaseFailed, state.PhaseRunning, "current"},
	} {
		w := New(Config{Node: "n1", Log: &oneLog{state: statetest.New()}})
		task := state.Task{ID: "shop/job.1.1", Spec: "current"}
		w.lastReports[task.ID] = state.Report{Phase: test.now}
		w.reportAppliedSpecs(&state.View{Format: state.Format}, []converge.Assignment{{Task: task, Last: state.Report{Phase: test.last}}})
		if got := w.lastReports[task.ID].Spec; got != test.want {
			t.Errorf("%s, then %s: got the spec %q, want %q", test.last, test.now, got, test.want)
		}
	}
}
