package cluster

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/member/recovery"
	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// outage is a cluster that was backed up at version 1, deployed version 2 and then lost its server.
type outage struct {
	worker, restored *machine
	tasks            []string    // at version 2
	disturbed        atomic.Bool // the worker has seen other tasks since
}

const stacksV2 = "shop\n  web web:2 monitor=1ms\nblog\n  www www:1 monitor=1ms"

// settle reports tasks as doing what they are told until the stacks are ready.
func (m *machine) settle() {
	m.until("all stacks are ready", func(v *state.View) bool {
		for id, task := range v.Tasks.All() {
			r := state.Report{Node: task.Value.Node, Phase: state.PhaseRunning, Attempt: 1, Health: state.HealthHealthy}
			switch task.Value.Desired {
			case state.DesiredStop:
				r.Phase, r.Health = state.PhaseGone, ""
			case state.DesiredReady:
				r.Phase, r.Health = state.PhaseCreated, ""
			}
			if old, _ := v.Reports.Get(id); old.Value.Phase != r.Phase {
				m.put(state.Set(id, r))
			}
		}
		return !slices.ContainsFunc(status.All(v), func(s status.StackStatus) bool { return !s.Ready })
	})
}

func newOutage(t *testing.T, w *world, restricted bool) *outage {
	o := &outage{}
	var watched atomic.Bool
	w.noWorkers = true
	a := w.first("a")
	w.controllers = []control.Controller{control.OnNode("observer", func(ctx context.Context, s control.State) error {
		for {
			armed := watched.Load()
			v := s.View()
			if armed && !slices.Equal(v.Tasks.Keys(), o.tasks) {
				o.disturbed.Store(true)
			}
			select {
			case <-ctx.Done():
				return nil
			case <-s.Changed(v.Index):
			}
		}
	})}
	if restricted {
		o.worker = a.joinRestricted("far")
	} else {
		o.worker = a.join("far", state.RoleWorker)
	}
	w.controllers = nil
	a.do(api.Operation{Kind: api.OpNodePause, Node: "a"})
	w.hub.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1 monitor=1ms"})
	a.do(api.Operation{Kind: api.OpSourceAdd, SourceSpec: &api.SourceSpec{Name: "fleet", URL: "/srv/fleet", Yes: true}})
	a.do(api.Operation{Kind: api.OpSync})
	a.settle()
	key := newPerson(t)
	file := a.backup(t, key)

	time.Sleep(10 * time.Second)
	w.hub.push("fleet", revision{id: "c2", stacks: stacksV2})
	a.do(api.Operation{Kind: api.OpSync})
	a.do(api.Operation{Kind: api.OpRegistryLogin, Secret: &api.SecretValue{Name: "docker.io", Value: []byte("new")}})
	a.do(api.Operation{Kind: api.OpSecretSet, Secret: &api.SecretValue{Name: "unused", Value: []byte("v")}})
	a.settle()
	time.Sleep(time.Second)
	agree(a, o.worker)
	a.stop()
	o.tasks = o.worker.View().Tasks.Keys()
	if len(o.tasks) != 2 {
		t.Fatalf("version 2 has tasks %v", o.tasks)
	}
	watched.Store(true)
	o.restored = w.machine("z")
	o.restored.restore(file, key, "")
	return o
}

func (o *outage) expectPause(cause string) {
	defer func() {
		if t := o.worker.w.t; t.Failed() {
			t.Log(recovery.Pending(o.restored.View()))
		}
	}()
	o.restored.until("the pause names "+cause, func(*state.View) bool {
		c := o.restored.Conditions()
		return len(c) == 1 && c[0].ID == catalog.RestorePending && strings.Contains(c[0].Message, cause)
	})
}

func (o *outage) expectAdoption(t *testing.T) {
	t.Helper()
	o.worker.until("it follows the restored server", func(v *state.View) bool {
		return v.Nodes.Ref(o.restored.id()) != nil
	})
	time.Sleep(10 * time.Second)
	if o.disturbed.Load() {
		t.Errorf("the worker's tasks changed from %v; now %v", o.tasks, o.worker.View().Tasks.Keys())
	}
	for _, m := range []*machine{o.restored, o.worker} {
		if login, err := m.secrets.Login("docker.io"); !bytes.Contains(login, []byte("new")) {
			t.Errorf("%s lacks the login that was set after the backup: %v", m.name, err)
		}
	}
	if why, paused := recovery.Pending(o.restored.View()); paused ||
		!strings.HasSuffix(why.Message, "set again: unused") {
		t.Errorf("the restore ended with %v", why)
	}
}

func TestRestoreAdoptsRunningTasks(t *testing.T) {
	for name, gitErr := range map[string]error{"with Git": nil, "without Git": errors.New("no route to host")} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, w *world) {
				o := newOutage(t, w, false)
				w.hub.push("fleet", revision{id: "c2", stacks: stacksV2, err: gitErr})
				o.restored.start()
				o.expectAdoption(t)
			})
		})
	}
}

func TestRestoreWaitsForUnreachableWorker(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		o := newOutage(t, w, false)
		o.worker.cut(true)
		o.restored.start()
		o.expectPause("the state of far")
		o.restored.stop()
		o.restored.start()
		o.restored.leads()
		_, err := o.restored.Operate(t.Context(), api.Operation{Kind: api.OpRestart, ID: "1", Stack: "shop"})
		if api.KindOf(err) != api.Denied {
			t.Errorf("restart while paused: %v", err)
		}
		o.worker.cut(false)
		o.expectAdoption(t)
	})
}

func TestRestoreTrustsRestrictedWorkerOnlyOnRequest(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		o := newOutage(t, w, true)
		o.restored.start()
		o.expectPause("--trust far")
		o.restored.do(api.Operation{Kind: api.OpRestoreApprove, Node: "far"})
		o.expectAdoption(t)
	})
}

func TestApprovedRestoreSkipsTheOldVersion(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		o := newOutage(t, w, false)
		o.worker.cut(true)
		o.restored.start()
		o.expectPause("changed after the backup")
		o.restored.do(api.Operation{Kind: api.OpRestoreApprove})
		o.restored.until("both services have a task", func(v *state.View) bool {
			for id, task := range v.Tasks.All() {
				if task.Value.Revision.Commit != scenario.Commit("c2") || slices.Contains(o.tasks, id) {
					t.Fatalf("task %s of %s is outdated or reuses an ID", id, task.Value.Revision)
				}
			}
			return v.Tasks.Len() == 2
		})
	})
}

func TestRestoreUnderTheOldName(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		a.join("far", state.RoleWorker)
		old, _ := a.View().Nodes.Get(a.id())
		old.Value.Name = "z"
		a.put(state.Set(a.id(), old.Value))
		key := newPerson(t)
		file := a.backup(t, key)
		a.stop()
		z := w.machine("z")
		z.restore(file, key, "")
		z.start()
		z.leads()
		z.do(label("z", "unambiguous", "yes"))
		z.do(api.Operation{Kind: api.OpNodeConfirmGone, Node: "z"})
		if e, _ := z.View().Nodes.Get(a.id()); e.Value.Name != "z-old" || !e.Value.Gone.Confirmed {
			t.Errorf("the lost server is %+v", e.Value)
		}
	})
}
