package worker

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/status/journal"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestLogsOfTheNewestIncidentsStay(t *testing.T) {
	log := &oneLog{state: statetest.New()}
	w := New(Config{Node: "n1", Log: log, LogDir: t.TempDir()})
	item := state.Item{state.Set("shop", state.Stack{Name: "shop"})}
	for gen := 1; gen <= 9; gen++ {
		e := journal.Entry{Latest: time.Unix(int64(gen), 0)}
		e.Task = state.TaskID("shop", "web", 1, gen)
		if gen <= 5 {
			item = append(item, journal.Entries.Set(e.Task, e))
		}
		if err := os.MkdirAll(filepath.Join(w.cfg.LogDir, e.Task), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := log.Report(t.Context(), []state.Item{item}, nil); err != nil {
		t.Fatal(err)
	}
	w.removeOldLogs(log.View())
	want := []string{"shop/web.1.3", "shop/web.1.4", "shop/web.1.5", "shop/web.1.8", "shop/web.1.9"}
	if got := w.Logged("shop"); !slices.Equal(got, want) {
		t.Errorf("the logs of %v stay, want %v", got, want)
	}
}
