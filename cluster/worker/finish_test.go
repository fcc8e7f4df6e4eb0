package worker

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// answering is a runtime whose containers stop at once, and in which each command ends as said.
type answering struct {
	runtime.Runtime
	runtime.Inspector
	code    int
	err     error
	stopped int
	stuck   error // of Stop
	asked   []runtime.ExecRequest
	during  func() // a command
}

func (r *answering) Stop(context.Context, string, string, time.Duration) error {
	r.stopped++
	return r.stuck
}
func (r *answering) Remove(context.Context, string) error { return nil }

func (r *answering) Exec(_ context.Context, _ string, req runtime.ExecRequest) (int, error) {
	r.asked = append(r.asked, req)
	if r.during != nil {
		r.during()
	}
	_, err := io.WriteString(req.Stdout, "2 jobs are left\n")
	if r.err != nil {
		err = fmt.Errorf("run it: %w", r.err)
	}
	return r.code, err
}

// A worker that is stopped although its drain command did not say that its work was done is told of. It is stopped all the same.
func TestDrainCommandThatFails(t *testing.T) {
	for _, c := range []struct {
		code int
		err  error
		told string // part of the event; empty = there is none
	}{
		{0, nil, ""},
		{taskrun.ExitKilled, nil, ""}, // with the task, which ended by itself
		{0, runtime.ErrNotFound, ""},
		{3, nil, "exited with 3: 2 jobs are left"},
		{0, context.DeadlineExceeded, "timed out after 1h"},
		{0, runtime.ErrPermanent, "run it"},
	} {
		r := &answering{code: c.code, err: c.err}
		w := New(Config{Log: &oneLog{state: statetest.New()}, Runtime: r, Inspector: r, RunDir: t.TempDir()})
		w.removeDrained(t.Context())
		if r.stopped != 1 {
			t.Errorf("exit code %d, %v: stopped %d times", c.code, c.err, r.stopped)
		}
		told := w.toldOf()
		if (told == "") != (c.told == "") || !strings.Contains(told, c.told) {
			t.Errorf("exit code %d, %v: told %q, want %q", c.code, c.err, told, c.told)
		}
	}
}

// removeDrained removes a task whose drain command has an hour.
func (w *Worker) removeDrained(ctx context.Context) {
	a := &converge.Assignment{Task: state.Task{ID: "shop/web.1.1", Stack: "shop", Service: "web"}, Spec: manifest.Service{
		Name: "web", NetworkMode: "host", Containers: []manifest.Container{{Name: "web"}}, Drain: manifest.Drain{Command: []string{"/app", "drain"}, Deadline: manifest.Duration(time.Hour)},
	}}
	var group sync.WaitGroup
	id := taskrun.ContainerID(a.ID, "web", "web", 1)
	w.startAction(ctx, &group, w.cfg.Log.View(), a, converge.Action{Verb: converge.Remove, Task: a.ID, Attempt: 1, Containers: []string{id}})
	group.Wait()
	w.runPendingEvents()
}

func (w *Worker) toldOf() string {
	told := ""
	for _, e := range w.pendingEvents {
		told += e.Task + " " + e.Reason.ID + " " + e.Reason.Message
	}
	return told
}

// An agent that ends in the middle of a drain command leaves it the rest of its time, and not all of it again.
func TestDrainCommandOutlivesTheAgent(t *testing.T) {
	dir := t.TempDir()
	mark := filepath.Join(dir, "tasks", taskrun.FileName("shop/web.1.1"), "drain")
	for _, c := range []struct {
		since time.Duration // the command was begun
		most  time.Duration // that it may take now; 0 = it is not waited for
	}{{0, time.Hour}, {20 * time.Minute, 40 * time.Minute}, {2 * time.Hour, 0}} {
		if c.since > 0 {
			at := time.Now().Add(-c.since)
			if err := os.Chtimes(mark, at, at); err != nil {
				t.Fatal(err)
			}
		}
		ctx, cancel := context.WithCancel(t.Context())
		r := &answering{err: context.Canceled}
		r.during = cancel // the agent ends
		w := New(Config{Log: &oneLog{state: statetest.New()}, Runtime: r, Inspector: r, RunDir: dir})
		w.removeDrained(ctx)
		switch {
		case c.most == 0:
			if told := w.toldOf(); len(r.asked) > 0 || !strings.Contains(told, "timed out after 1h") || r.stopped != 1 {
				t.Errorf("after %s: asked for %v, told %q, stopped %d times", c.since, r.asked, told, r.stopped)
			}
		case r.stopped > 0 || len(r.asked) != 1 || r.asked[0].Once == "" || r.asked[0].Timeout > c.most || r.asked[0].Timeout <= 0:
			t.Errorf("after %s: asked for %+v, want at most %s; stopped %d times", c.since, r.asked, c.most, r.stopped)
		}
		cancel()
	}
}

// A stop that is begun anew, as after a restart of containerd, does not run the drain command again.
func TestDrainCommandRunsOnce(t *testing.T) {
	r := &answering{stuck: runtime.ErrUnavailable}
	dir := t.TempDir()
	for range 2 {
		w := New(Config{Log: &oneLog{state: statetest.New()}, Runtime: r, Inspector: r, RunDir: dir})
		w.removeDrained(t.Context())
		r.stuck = nil
	}
	if len(r.asked) != 1 || r.stopped != 2 {
		t.Errorf("the command ran %d times, the task was stopped %d times", len(r.asked), r.stopped)
	}
}
