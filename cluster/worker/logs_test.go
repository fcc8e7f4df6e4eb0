package worker

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// The logs of the newest tasks of a slot stay, and those of tasks that the newest failures of their stack name, however old they are.
func TestLogsOfFailuresStay(t *testing.T) {
	log := &oneLog{state: statetest.New()}
	outcome := func(task string) state.Outcome {
		return state.Outcome{Kind: state.RolledBack, Reason: state.Reason{ID: "task.exited", Message: task + ": exited with code 1"}}
	}
	stack := state.Stack{Name: "shop", Outcome: state.Outcome{Kind: state.Deployed}, History: []state.Outcome{
		outcome("web: shop/web.1.5"), outcome("shop/web.1.4"), outcome("shop/web.1.3"), outcome("shop/web.1.2"),
	}}
	if err := log.Report(t.Context(), []state.Item{{state.Set("shop", stack), state.Set("shop/web.1.9", state.Task{ID: "shop/web.1.9"})}}, nil); err != nil {
		t.Fatal(err)
	}
	w := New(Config{Node: "n1", Log: log, LogDir: t.TempDir()})
	for gen := 1; gen <= 9; gen++ {
		if err := os.MkdirAll(filepath.Join(w.cfg.LogDir, state.TaskID("shop", "web", 1, gen)), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	w.removeOldLogs(log.View())
	want := []string{"shop/web.1.3", "shop/web.1.4", "shop/web.1.5", "shop/web.1.7", "shop/web.1.8", "shop/web.1.9"}
	if got := w.Logged("shop"); !slices.Equal(got, want) {
		t.Errorf("the logs of %v stay, want %v", got, want)
	}
}

// A person may still want to know why a stack failed that is removed. In the end its logs go, and so do those of a removed service.
func TestLogsOfRemovedStacksGo(t *testing.T) {
	log := &oneLog{state: statetest.New()}
	if err := log.Report(t.Context(), []state.Item{{
		state.Set("shop", state.Stack{Name: "shop"}), state.Set("shop/web", state.Service{}),
		state.Set("shrunk", state.Stack{Name: "shrunk"}),
	}}, nil); err != nil {
		t.Fatal(err)
	}
	w := New(Config{Node: "n1", Log: log, LogDir: t.TempDir()})
	for _, stack := range []string{"shop", "old", "gone", "shrunk"} {
		task := filepath.Join(w.cfg.LogDir, stack, "web.1.1")
		if err := errors.Join(os.MkdirAll(task, 0o700), os.WriteFile(filepath.Join(task, "log"), nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		if then := time.Now().Add(-2 * keepRemoved); stack != "gone" {
			for _, path := range []string{filepath.Join(task, "log"), task, filepath.Dir(task)} {
				if err := os.Chtimes(path, then, then); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	w.removeOldLogs(log.View())
	for stack, stays := range map[string]bool{"shop": true, "old": false, "gone": true, "shrunk": false} {
		if got := len(w.Logged(stack)) > 0; got != stays {
			t.Errorf("the logs of %s stay: %v", stack, got)
		}
	}
}
