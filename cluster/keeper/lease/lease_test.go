package lease

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// world is an agent's book, a keeper's eye on it, and control groups that are plain files.
type world struct {
	*Book
	keeper *keeper
	t      *testing.T
}

func newWorld(t *testing.T) *world {
	t.Helper()
	dir := t.TempDir()
	b, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	return &world{b, &keeper{path: File(dir), root: t.TempDir(), log: slog.New(slog.DiscardHandler)}, t}
}

// program starts one in a control group.
func (w *world) program(group string) *exec.Cmd {
	w.t.Helper()
	cmd := exec.Command("sleep", "1000")
	if err := cmd.Start(); err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	dir := filepath.Join(w.keeper.root, "pids", group)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		w.t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "cgroup.procs"), fmt.Appendln(nil, cmd.Process.Pid), 0o600); err != nil {
		w.t.Fatal(err)
	}
	return cmd
}

// holds takes the keeper's lock, as its process does.
func (w *world) holds() {
	w.t.Helper()
	f, err := os.OpenFile(lockOf(w.path), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { f.Close() })
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func dead(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	_ = cmd.Wait()
	if s := cmd.ProcessState.Sys().(syscall.WaitStatus); !s.Signaled() || s.Signal() != syscall.SIGKILL {
		t.Errorf("it ended with %v, want SIGKILL", cmd.ProcessState)
	}
}

func runs(cmd *exec.Cmd) bool { return cmd.Process.Signal(unix.Signal(0)) == nil }

func TestNothingStartsWithoutALeaseAndAKeeper(t *testing.T) {
	w := newWorld(t)
	group := map[string]string{"c1": "/x/c1"}
	if err := w.Guard("shop/web.1.1", group); !errors.Is(err, ErrNoLease) {
		t.Errorf("without a lease: %v", err)
	}
	changed := w.Changed()
	w.must(w.Renew([]string{"shop/web.1.1"}, Now()+time.Hour))
	select {
	case <-changed:
	default:
		t.Error("nobody says that a task may start now")
	}
	if err := w.Guard("shop/web.1.1", group); !errors.Is(err, ErrNoKeeper) {
		t.Errorf("without a keeper: %v", err)
	}
	w.holds()
	w.must(w.Guard("shop/web.1.1", group))
	if left := w.Left("shop/web.1.1"); left <= 59*time.Minute || left > time.Hour {
		t.Errorf("it has %s left, want an hour", left)
	}
	w.must(w.Renew([]string{"shop/web.1.1"}, Now()+time.Minute)) // an answer that comes late takes nothing away
	if left := w.Left("shop/web.1.1"); left <= 59*time.Minute {
		t.Errorf("it has %s left, want an hour", left)
	}
}

// What the table says holds for the next agent too, and what is gone from the node is forgotten, at last with the table.
func TestTheTableOutlivesTheAgent(t *testing.T) {
	w := newWorld(t)
	w.holds()
	w.must(w.Renew([]string{"a", "b"}, Now()+time.Hour))
	w.must(w.Guard("a", map[string]string{"a1": "/x/a1"}))
	w.must(os.WriteFile(markOf(w.path, "a1"), nil, 0o600))
	next, err := Open(filepath.Dir(filepath.Dir(w.path)))
	w.must(err)
	if left := next.Left("a"); left <= 0 {
		t.Errorf("the lease is lost: %s", left)
	}
	if !next.Killed("a1") {
		t.Error("nobody knows that the container was killed")
	}
	w.must(next.Keep(func(string) bool { return false }))
	if next.Killed("a1") || next.Left("a") <= 0 {
		t.Error("the container is remembered, or the lease is not")
	}
	for id, e := range next.table.Tasks {
		e.Until = 1
		next.table.Tasks[id] = e
	}
	w.must(next.Keep(func(string) bool { return false }))
	if _, err := os.Stat(w.path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the table is there: %v", err)
	}
}

func TestKeeperKillsWhatHasNoLease(t *testing.T) {
	w := newWorld(t)
	w.holds()
	end := Now() + time.Hour
	w.must(w.Renew([]string{"leased", "over"}, end))
	w.must(w.Guard("leased", map[string]string{"l1": "/x/l1"}))
	w.must(w.Guard("over", map[string]string{"o1": "/x/o1", "o2": "/x/o2"}))
	_ = w.Guard("never", map[string]string{"n1": "/x/n1"})
	leased, first, below, never := w.program("/x/l1"), w.program("/x/o1"), w.program("/x/o2/below"), w.program("/x/n1")
	w.keeper.learn()
	if next := w.keeper.enforce(Now()); next != look || !runs(leased) || !runs(first) || !runs(below) {
		t.Fatalf("what has a lease was killed; next look in %s", next)
	}
	dead(t, never)
	if next := w.keeper.enforce(end - time.Millisecond); next != time.Millisecond {
		t.Errorf("it looks again in %s, and the lease is over in 1ms", next)
	}
	w.must(w.Renew([]string{"leased"}, end+time.Hour))
	w.keeper.learn()
	w.keeper.enforce(end)
	dead(t, first)
	dead(t, below)
	if !runs(leased) {
		t.Error("what has a lease was killed")
	}
	for id, want := range map[string]bool{"l1": false, "o1": true, "o2": true, "n1": true} {
		if got := w.Killed(id); got != want {
			t.Errorf("%s: killed is %t", id, got)
		}
	}
	// What is started late, by an agent that hung, does not live.
	late := w.program("/x/o1")
	w.keeper.enforce(end + time.Minute)
	dead(t, late)
}

// Whatever happens to the table, a lease that is over is over.
func TestKeeperWithoutATable(t *testing.T) {
	for name, spoil := range map[string]func(path string) error{
		"gone":        os.Remove,
		"damaged":     func(path string) error { return os.WriteFile(path, []byte("{"), 0o600) },
		"of a format": func(path string) error { return os.WriteFile(path, []byte(`{"format":99}`), 0o600) },
		"another boot": func(path string) error {
			return os.WriteFile(path, fmt.Appendf(nil, `{"format":1,"boot":"x","tasks":{"a":{"until":%d,"containers":{"a1":"/x/a1"}}}}`, Now()+time.Hour), 0o600)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.holds()
			end := Now() + time.Hour
			w.must(w.Renew([]string{"a"}, end))
			w.must(w.Guard("a", map[string]string{"a1": "/x/a1"}))
			p := w.program("/x/a1")
			w.keeper.learn()
			w.must(spoil(w.path))
			if gone := w.keeper.learn(); gone != (name == "gone") {
				t.Errorf("gone is %t", gone)
			}
			if !w.keeper.alive() {
				t.Error("it does not see what runs")
			}
			w.keeper.enforce(end)
			dead(t, p)
		})
	}
}
