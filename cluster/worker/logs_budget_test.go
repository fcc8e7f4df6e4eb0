package worker

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestLogsOfRemovedTasksShareABudget(t *testing.T) {
	const limit = 10 << 20
	for name, c := range map[string]struct {
		tasks, kept int
		size        int64
		isUnshipped bool // the oldest
	}{
		"quiet":     {tasks: maxLogs + 2, kept: maxLogs},
		"chatty":    {tasks: 9, kept: 6, size: limit * 3 / 10},
		"oversized": {tasks: 4, kept: keepLogs, size: 3 * limit},
		"unshipped": {tasks: 4, kept: keepLogs + 1, size: limit, isUnshipped: true},
	} {
		t.Run(name, func(t *testing.T) {
			log := &oneLog{state: statetest.New()}
			web := manifest.Container{Name: "web", Logging: manifest.Logging{MaxSize: limit / 2, MaxFile: 2}}
			err := log.Report(t.Context(), []state.Item{{
				state.Set("shop", state.Stack{Name: "shop"}), state.Set("shop/web", state.Service{Target: "spec"}),
				state.Set("spec", state.Spec{Service: manifest.Service{Name: "web", Containers: []manifest.Container{web}}}),
			}}, nil)
			w := New(Config{Node: "n1", Log: log, LogDir: t.TempDir()})
			for gen := 1; gen <= c.tasks; gen++ {
				file := filepath.Join(w.LogDir(state.TaskID("shop", "web", 1, gen), "web"), "log")
				err = errors.Join(err, os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, nil, 0o600), os.Truncate(file, c.size))
			}
			if c.isUnshipped {
				err = errors.Join(err, tasklog.SaveCursor(w.LogDir("shop/web.1.1", "web"), tasklog.Cursor{}))
			}
			if err != nil {
				t.Fatal(err)
			}
			for range 2 { // the second pass knows the sizes
				w.removeOldLogs(log.View())
				got := w.Logged("shop")
				hasNewest := slices.Contains(got, state.TaskID("shop", "web", 1, c.tasks))
				if len(got) != c.kept || !hasNewest || slices.Contains(got, "shop/web.1.1") != c.isUnshipped {
					t.Errorf("%d logs stay, want the newest %d: %v", len(got), c.kept, got)
				}
			}
		})
	}
}
