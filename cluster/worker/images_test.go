package worker

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// denyingRegistry records whose login each pull would send.
type denyingRegistry struct {
	runtime.Images
	users []team.Scope
}

func (*denyingRegistry) Local(context.Context, string, string) (runtime.Image, error) {
	return runtime.Image{}, runtime.ErrNotFound
}

func (*denyingRegistry) Resolve(context.Context, string, string) (string, error) { return "d1", nil }

func (r *denyingRegistry) Ensure(ctx context.Context, _, _, _ string) (runtime.Image, error) {
	r.users = append(r.users, runtime.Puller(ctx))
	return runtime.Image{}, runtime.ErrPermanent
}

func TestEveryPullUsesTheLoginOfItsStack(t *testing.T) {
	owner := team.Scope{Source: "apps", Stack: "shop"}
	task := state.Task{ID: "shop/web.1.1", Stack: "shop", Spec: "spec", Desired: state.DesiredRun}
	spec := manifest.Service{Containers: []manifest.Container{{Name: "web", Image: "web:1"}}}
	log := statetest.New()
	if _, err := log.Try(time.Now(), []state.Item{{
		state.Set("shop", state.Stack{Name: "shop", Source: "apps"}), state.Set("spec", state.Spec{Service: spec}),
		state.Set(task.ID, task), state.Set(task.ID, state.Report{Images: map[string]string{"web": "d1"}}),
	}}); err != nil {
		t.Fatal(err)
	}
	for name, pull := range map[string]func(*Worker){
		"task": func(w *Worker) {
			var group sync.WaitGroup
			w.lastReports[task.ID] = state.Report{Images: map[string]string{"web": "d1"}}
			action := converge.Action{Verb: converge.Pull, Task: task.ID}
			w.startAction(t.Context(), &group, log.View(), &converge.Assignment{Task: task, Spec: spec}, action)
			group.Wait()
		},
		"creation with a known digest": func(w *Worker) {
			j := taskrun.Job{Host: &w.host, Source: "apps", Task: converge.Assignment{Task: task}, Digests: map[string]string{"web": "d1"}}
			_, _ = j.EnsureImage(t.Context(), &spec.Containers[0])
		},
		"move or standby": func(w *Worker) { _ = w.Prefetch(t.Context(), log.View(), task.ID) },
		"build or scan": func(w *Worker) {
			_, _ = w.FetchImage(runtime.PullAs(t.Context(), owner), "web:1", "", manifest.PullAlways)
		},
	} {
		registry := &denyingRegistry{}
		pull(New(Config{Log: &oneLog{state: log}, Images: registry}))
		if len(registry.users) != 1 || registry.users[0] != owner {
			t.Errorf("%s: pulled as %+v", name, registry.users)
		}
	}
}
