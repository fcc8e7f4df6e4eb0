package cluster

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
	"github.com/gitopsd/gitopsd/cluster/observe/logs"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// writes has a task of the machine write lines, a second apart from then on.
func (m *machine) writes(task string, from time.Time, lines ...string) {
	m.w.t.Helper()
	log, err := tasklog.Create(m.worker.LogDir(task, "web"), tasklog.Options{})
	if err != nil {
		m.w.t.Fatal(err)
	}
	for i, l := range lines {
		log.Add(from.Add(time.Duration(i)*time.Second), tasklog.Stdout, false, []byte(l))
	}
	if err := log.Close(); err != nil {
		m.w.t.Fatal(err)
	}
}

// has puts a task of the machine into the log. It has no spec, so that nothing of it is run in this world.
func (m *machine) has(slot int) string {
	m.w.t.Helper()
	id := state.TaskID("shop", "web", slot, 1)
	task := state.Task{ID: id, Stack: "shop", Service: "web", Slot: slot, Gen: 1, Node: m.id(), Spec: "none", Desired: state.DesiredStop}
	if _, err := m.propose(m.w.t.Context(), state.Command{Items: []state.Item{{state.Put(id, 0, task)}}}); err != nil {
		m.w.t.Fatal(err)
	}
	return id
}

// Who follows a stack gets what its later tasks write, too, wherever they run: each line once, from the first to the last.
func TestLogsOfLaterTasksAreFollowed(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b := a.join("b", state.RoleServer)
		if _, err := a.propose(t.Context(), state.Command{Items: []state.Item{{state.Put("shop", 0, state.Stack{Name: "shop"})}}}); err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		lines, ended := make(chan string, 100), make(chan error, 1)
		go func() {
			ended <- a.live.Logs(ctx, api.LogQuery{Stack: "shop", Follow: true, Tail: 1}, func(l api.LogLine) error { lines <- string(l.Text); return nil })
		}()
		expect := func(want ...string) {
			t.Helper()
			var got []string
			for range want {
				select {
				case l := <-lines:
					got = append(got, l)
				case err := <-ended:
					t.Fatalf("the logs ended after %q: %v", got, err)
				case <-time.After(soon):
					t.Fatalf("got %q, want %q", got, want)
				}
			}
			if !slices.Equal(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		time.Sleep(logs.PollInterval / 10) // it looked once, and there was nothing
		first := b.has(1)
		time.Sleep(logs.PollInterval)
		b.writes(first, time.Now(), "b begins", "b goes on")
		expect("b begins", "b goes on")
		second := a.has(2)
		a.writes(second, time.Now(), "a begins", "a goes on")
		expect("a begins", "a goes on")
		b.writes(b.has(3), time.Now(), "another of b")
		expect("another of b")
		b.stop()
		time.Sleep(logs.PollInterval)
		b.start()
		b.writes(state.TaskID("shop", "web", 3, 1), time.Now(), "after a restart of b")
		expect("after a restart of b")
		e, _ := a.View().Tasks.Get(second)
		if _, err := a.propose(t.Context(), state.Command{Items: []state.Item{{state.Delete[state.Task](second, e.Version)}}}); err != nil {
			t.Fatal(err)
		}
		a.writes(second, time.Now(), "a ends")
		expect("a ends")
		time.Sleep(3 * logs.PollInterval)
		stop()
		if err := <-ended; err != nil && !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
		if len(lines) > 0 {
			t.Errorf("a line came again: %q", <-lines)
		}
	})
}

// The logs of many tasks, here and on other nodes, come as one, in order of time, and as fast as they are taken.
func TestLogsAreMerged(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b := a.join("b", state.RoleServer)
		if _, err := a.propose(t.Context(), state.Command{Items: []state.Item{{state.Put("shop", 0, state.Stack{Name: "shop"})}}}); err != nil {
			t.Fatal(err)
		}
		const each = 3 * logs.ReadAhead
		begin := time.Now().Add(-time.Hour).Truncate(time.Second)
		for slot, m := range []*machine{a, b, a, b} {
			m.writes(m.has(slot+1), begin.Add(time.Duration(slot)*100*time.Millisecond), make([]string, each)...)
		}
		for _, m := range []*machine{a, b} {
			m.until("the tasks are there", func(v *state.View) bool { return v.Tasks.Len() == 4 })
			var got []api.LogLine
			if err := m.live.Logs(t.Context(), api.LogQuery{Stack: "shop", Tail: -1}, func(l api.LogLine) error { got = append(got, l); return nil }); err != nil {
				t.Fatal(err)
			}
			if len(got) != 4*each || !slices.IsSortedFunc(got, func(a, b api.LogLine) int { return a.Time.Compare(b.Time) }) {
				t.Errorf("%s: %d lines of %d, or not in order of time", m.name, len(got), 4*each)
			}
			enough := errors.New("enough")
			if err := m.live.Logs(t.Context(), api.LogQuery{Stack: "shop", Tail: -1}, func(api.LogLine) error { return enough }); !errors.Is(err, enough) {
				t.Errorf("%s: who has enough gets %v", m.name, err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), logs.PollInterval/2)
			if err := m.live.Logs(ctx, api.LogQuery{Stack: "shop", Follow: true}, func(api.LogLine) error { return enough }); err != nil {
				t.Errorf("%s: who wants none of the lines that there are gets %v", m.name, err)
			}
			cancel()
		}
	})
}

// What a task wrote is read through every node, though the task is gone, and some nodes have nothing of it.
func TestLogsOfTasksThatAreGone(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b, c := a.join("b", state.RoleServer), a.join("c", state.RoleWorker)
		log, err := tasklog.Create(c.worker.LogDir("shop/web.1.2", "web"), tasklog.Options{})
		if err != nil {
			t.Fatal(err)
		}
		log.Add(time.Now(), tasklog.Stderr, false, []byte("no database"))
		if err := log.Close(); err != nil {
			t.Fatal(err)
		}
		for _, m := range []*machine{a, b, c} {
			var got []string
			read := func(task string) error {
				return m.live.Logs(t.Context(), api.LogQuery{Stack: "shop", Task: task, Tail: 10}, func(l api.LogLine) error { got = append(got, string(l.Text)); return nil })
			}
			if err := read("shop/web.1.2"); err != nil || !slices.Equal(got, []string{"no database"}) {
				t.Errorf("%s reads %q, %v", m.name, got, err)
			}
			if err := read("shop/web.1.1"); api.KindOf(err) != api.NotFound {
				t.Errorf("%s reads what nobody has: %v", m.name, err)
			}
		}
	})
}
