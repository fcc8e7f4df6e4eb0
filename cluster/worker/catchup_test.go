package worker

import (
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// lateLog catches up right after its view has been read.
type lateLog struct {
	oneLog
	isSettled bool
}

func (l *lateLog) View() *state.View { l.isSettled = true; return l.oneLog.View() }
func (l *lateLog) Settled() bool     { return l.isSettled }

// A view from before the replica caught up may lack tasks, which would be reaped.
func TestViewFromBeforeCatchingUpIsNotTrusted(t *testing.T) {
	w := New(Config{Node: "n1", Log: &lateLog{oneLog: oneLog{state: statetest.New()}}})
	if w.readView(); !w.isBehind {
		t.Error("the first view counts as current")
	}
	if w.readView(); w.isBehind {
		t.Error("the second view counts as outdated")
	}
}
