package logs

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// node is a single node with the stack shop.
type node struct {
	control.State
	Directories
	t     *testing.T
	dir   string
	state *state.State
}

var midnight = time.Date(1999, 1, 2, 0, 0, 0, 0, time.UTC) // before the clock of synctest

func (n *node) View() *state.View { return n.state.View() }

func (n *node) LogDir(task, container string) string { return filepath.Join(n.dir, task, container) }

func (n *node) Logged(stack string) (tasks []string) {
	entries, _ := os.ReadDir(filepath.Join(n.dir, stack))
	for _, e := range entries {
		tasks = append(tasks, stack+"/"+e.Name())
	}
	return tasks
}

func (n *node) apply(changes ...state.Change) {
	data, err := state.Encode(state.Command{Format: state.Format, Items: []state.Item{changes}})
	if err == nil {
		_, err = n.state.Apply(n.View().Index+1, 1, data)
	}
	if err != nil {
		n.t.Fatal(err)
	}
}

func version(service, image string) manifest.Service {
	return manifest.Service{Name: service, Replicas: 1, Containers: []manifest.Container{{Name: service, Image: image}}}
}

// log writes one line for each minute, with that number as its text.
func (n *node) log(spec manifest.Service, gen int, minutes ...int) {
	dir := n.LogDir(state.TaskID("shop", spec.Name, 1, gen), spec.Name)
	w, err := tasklog.Create(dir, tasklog.Options{})
	if err != nil {
		n.t.Fatal(err)
	}
	for _, minute := range minutes {
		w.Add(midnight.Add(time.Duration(minute)*time.Minute), tasklog.Stdout, false, []byte(strconv.Itoa(minute)))
	}
	if err := w.Close(); err != nil {
		n.t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, runtime.LogSpecFile), manifest.Canonical(spec), 0o600); err != nil {
		n.t.Fatal(err)
	}
}

// deploy adds a service, and its task unless gen is 0.
func (n *node) deploy(spec manifest.Service, gen int) {
	hash := manifest.Hash(spec)
	n.apply(state.Set(hash, state.Spec{Service: spec}), state.Set("shop/"+spec.Name, state.Service{Target: hash}))
	if id := state.TaskID("shop", spec.Name, 1, gen); gen > 0 {
		n.apply(state.Set(id, state.Task{ID: id, Stack: "shop", Service: spec.Name, Slot: 1, Gen: gen, Node: "n1", Spec: hash}))
	}
}

func (n *node) expect(q api.LogQuery, want string) {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), time.Minute)
	defer cancel()
	var got []string
	q.Stack = "shop"
	err := New(n, Config{ID: "n1", Local: n}).Logs(ctx, q, func(l api.LogLine) error {
		got = append(got, string(l.Text))
		return nil
	})
	if err != nil || strings.Join(got, " ") != want {
		n.t.Errorf("%+v: got %v (%v), want %s", q, got, err, want)
	}
}

// withHistory has web run an old version, the current one, a failed update beside it, and the current one with other
// labels.
func withHistory(t *testing.T, test func(*node, manifest.Service)) {
	synctest.Test(t, func(t *testing.T) {
		n := &node{t: t, dir: t.TempDir(), state: state.New()}
		n.apply(state.Set("shop", state.Stack{Name: "shop"}))
		current := version("web", "web:2")
		n.log(version("web", "web:1"), 7, 1, 2)
		n.log(current, 8, 3, 4, 6)
		n.log(version("web", "web:3"), 9, 5)
		current.Labels = map[string]string{"a": "b"}
		n.log(current, 10, 7, 8)
		test(n, current)
	})
}

func TestLogContinuesAcrossTasksOfOneVersion(t *testing.T) {
	withHistory(t, func(n *node, current manifest.Service) {
		n.deploy(current, 11)
		n.expect(api.LogQuery{Service: "web", Tail: -1}, "3 4 6 7 8") // the task has not started yet
		n.log(current, 11, 9, 10)
		for _, follows := range []bool{false, true} {
			n.expect(api.LogQuery{Service: "web", Follow: follows, Tail: -1}, "3 4 6 7 8 9 10")
			n.expect(api.LogQuery{Follow: follows, Tail: 5}, "6 7 8 9 10")
			n.expect(api.LogQuery{Follow: follows, Tail: 2}, "9 10")
			n.expect(api.LogQuery{Follow: follows}, "")
			n.expect(api.LogQuery{Follow: follows, Tail: -1, Since: midnight.Add(2 * time.Minute)}, "2 3 4 5 6 7 8 9 10")
		}
		n.expect(api.LogQuery{Service: "web", Tail: -1, Previous: true}, "7 8")
		n.expect(api.LogQuery{Task: "shop/web.1.11", Tail: -1, Since: midnight}, "9 10")
	})
}

func TestLogBeginsAnewWithAnUpdate(t *testing.T) {
	withHistory(t, func(n *node, current manifest.Service) {
		current.Containers[0].Env = map[string]string{"A": "b"}
		n.deploy(current, 11)
		n.log(current, 11, 9)
		n.expect(api.LogQuery{Service: "web", Tail: -1}, "9")
	})
}

func TestStoppedServiceKeepsItsLog(t *testing.T) {
	withHistory(t, func(n *node, current manifest.Service) {
		n.deploy(current, 0)
		n.expect(api.LogQuery{Service: "web", Tail: -1}, "3 4 6 7 8")
		n.expect(api.LogQuery{Service: "web", Tail: 3}, "6 7 8")
		other := version("web.v2", "web:2")
		n.deploy(other, 1)
		n.log(other, 1, 9)
		n.expect(api.LogQuery{Tail: -1}, "3 4 6 7 8 9")
		n.expect(api.LogQuery{Service: "web.v2", Tail: -1, Since: midnight}, "9")
	})
}

func TestLogWithoutItsSpecNeedsSince(t *testing.T) {
	withHistory(t, func(n *node, current manifest.Service) {
		n.deploy(current, 10)
		if err := os.Truncate(filepath.Join(n.LogDir("shop/web.1.8", "web"), runtime.LogSpecFile), 0); err != nil {
			t.Fatal(err)
		}
		n.expect(api.LogQuery{Tail: -1}, "7 8")
		n.expect(api.LogQuery{Tail: -1, Since: midnight}, "1 2 3 4 5 6 7 8")
	})
}

func TestLogEndsAtUntil(t *testing.T) {
	withHistory(t, func(n *node, current manifest.Service) {
		n.deploy(current, 10)
		until := midnight.Add(4 * time.Minute)
		n.expect(api.LogQuery{Tail: -1, Until: until}, "1 2 3 4")
		n.expect(api.LogQuery{Tail: 3, Until: until, Follow: true}, "2 3 4")
		n.expect(api.LogQuery{Tail: -1, Since: midnight.Add(2 * time.Minute), Until: until}, "2 3 4")
		n.expect(api.LogQuery{Task: "shop/web.1.8", Tail: 1, Until: until}, "4")
	})
}
