package lease

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/renameio/v2"

	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

// patience is shorter than idleLook, so only an event can wake an idle keeper within it.
const patience = idleLook / 2

// idleWorld returns a world as after a checkpoint, whose keeper has decided to sleep.
func idleWorld(t *testing.T) *world {
	t.Helper()
	w := newWorld(t)
	w.holds()
	if !w.ExpectPause(time.Hour) {
		t.Fatal("no keeper is found")
	}
	t.Cleanup(w.keeper.watchTable())
	w.expectNextLook(idleLook)
	return w
}

func (w *world) expectNextLook(want time.Duration) {
	w.t.Helper()
	w.keeper.learn()
	if got := w.keeper.enforce(Now()); got != want {
		w.t.Fatalf("the keeper looks again in %s, want %s", got, want)
	}
}

func (w *world) expectWakeUp() {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), patience)
	defer cancel()
	if w.keeper.await(ctx, idleLook); ctx.Err() != nil {
		w.t.Fatal("the keeper sleeps on")
	}
}

func TestIdleKeeperWakesAndPollsAgain(t *testing.T) {
	for name, change := range map[string]func(*world){
		"a guarded container": func(w *world) {
			w.must(w.Renew([]string{"a"}, Now()+time.Hour))
			w.must(w.Guard("a", map[string]string{"a1": "/x/a1"}))
		},
		"a pause": func(w *world) { w.must(w.notePause([]string{"/c1"}, Now()+time.Hour)) },
		"a table of release 0.10 with an expired lease": func(w *world) {
			boot, err := bootID()
			w.must(err)
			text := `{"format":1,"boot":%q,"tasks":{"a":{"until":1,"containers":{"a1":"/x/a1"}}}}`
			w.must(renameio.WriteFile(w.path, fmt.Appendf(nil, text, boot), 0o600, renameio.WithTempDir(filepath.Dir(w.path))))
		},
		"a table that cannot be read": func(w *world) { w.must(os.WriteFile(w.path, []byte("{"), 0o600)) },
	} {
		t.Run(name, func(t *testing.T) {
			w := idleWorld(t)
			change(w)
			w.expectWakeUp()
			w.expectNextLook(look)
		})
	}
}

func TestKeeperSleepsAgainAfterAPause(t *testing.T) {
	w := idleWorld(t)
	w.must(w.notePause([]string{"/c1"}, Now()+time.Hour))
	w.expectNextLook(look)
	w.must(w.forgetPause([]string{"/c1"}))
	w.expectNextLook(idleLook)
}

func TestKeeperPollsWithoutAWatch(t *testing.T) {
	w := newWorld(t)
	w.ExpectPause(time.Hour)
	w.keeper.path = filepath.Join(t.TempDir(), "missing", "leases.json")
	t.Cleanup(w.keeper.watchTable())
	w.keeper.path = w.path
	w.expectNextLook(look)
}

func TestRunningKeeperKillsTheFirstTaskAfterIdleTime(t *testing.T) {
	w := newWorld(t)
	w.must(w.Renew([]string{"pause"}, Now()+time.Hour))
	// The keeper ends this pause in a pass. The next table has none, so it sleeps after that.
	freezer := filepath.Join(w.keeper.root, "freezer", "c1", "freezer.state")
	w.must(os.MkdirAll(filepath.Dir(freezer), 0o700))
	w.must(os.WriteFile(freezer, []byte("FROZEN"), 0o600))
	w.table.Paused = map[string]time.Duration{"/c1": 1}
	w.must(w.write())
	done := make(chan error, 1)
	go func() { done <- w.keeper.run(t.Context()) }()
	wait.Until(t, patience, "the pause has ended", func() bool {
		text, _ := os.ReadFile(freezer)
		return string(text) == "THAWED"
	})
	w.must(w.forgetPause([]string{"/c1"}))
	<-time.After(2 * look)

	program := w.program("/x/a1")
	w.must(w.Renew([]string{"a"}, Now()+look))
	_ = w.Guard("a", map[string]string{"a1": "/x/a1"}) // it is guarded even if the lease is already over
	wait.Until(t, patience, "the container is marked", func() bool { return w.Killed("a1") })
	dead(t, program)

	// The group is empty now. Its directory stays, because the keeper may still be writing to it.
	w.must(os.Remove(filepath.Join(w.keeper.root, "pids", "x", "a1", "cgroup.procs")))
	w.must(os.Remove(w.path))
	w.must(<-done)
}
