package worker

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// stubbornRuntime has containers that use their whole grace period.
type stubbornRuntime struct {
	containers []runtime.Container
	start      time.Time
	mu         sync.Mutex
	calls      map[string]string
}

func (r *stubbornRuntime) record(id, call string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.calls[id] += fmt.Sprintf("%s@%s ", call, time.Since(r.start))
}

func (r *stubbornRuntime) List(context.Context) ([]runtime.Container, error) {
	return r.containers, nil
}

func (r *stubbornRuntime) Stop(ctx context.Context, id, signal string, grace time.Duration) error {
	r.record(id, signal)
	time.Sleep(grace)
	return ctx.Err()
}

func (r *stubbornRuntime) Local(context.Context, string, string) (runtime.Image, error) {
	return runtime.Image{Config: runtime.ImageConfig{StopSignal: "INT"}}, nil
}

func (r *stubbornRuntime) Exec(_ context.Context, id string, req runtime.ExecRequest) (int, error) {
	r.record(id, "drain")
	time.Sleep(req.Timeout)
	return 0, context.DeadlineExceeded
}

func (r *stubbornRuntime) DiscardExit(_ context.Context, id string) error {
	r.record(id, "discard")
	return nil
}

func TestStopAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		rt := &stubbornRuntime{start: time.Now(), calls: map[string]string{}, containers: []runtime.Container{
			{ID: "unplanned", Phase: runtime.Paused}, {ID: "finished", Phase: runtime.Exited},
		}}
		run := func(stack, name string, spec manifest.Service, stacks ...string) {
			spec.StopGrace = cmp.Or(spec.StopGrace, manifest.Duration(time.Second))
			spec.Containers = slices.Insert(spec.Containers, 0, manifest.Container{Name: name})
			a := &converge.Assignment{Task: state.Task{ID: name, Stack: stack, Service: name}, Spec: spec}
			if err := writeStopPlan(dir, a, stacks); err != nil {
				t.Fatal(err)
			}
			for _, c := range spec.Containers {
				labels := map[string]string{taskrun.LabelTask: name, taskrun.LabelContainer: c.Name}
				rt.containers = append(rt.containers, runtime.Container{ID: c.Name, Phase: runtime.Running, Labels: labels})
			}
		}
		run("edge", "proxy", manifest.Service{
			Drain: manifest.Drain{Command: []string{"drain"}, Deadline: manifest.Duration(time.Hour)},
		}, "shop")
		run("shop", "app", manifest.Service{
			DependsOn:  []manifest.Dependency{{Service: "db"}},
			Containers: []manifest.Container{{Name: "sidecar", StopSignal: "QUIT"}},
		})
		run("shop", "db", manifest.Service{StopGrace: manifest.Duration(10 * time.Minute)})
		run("shop", "leased", manifest.Service{Exclusive: true})
		run("a", "a", manifest.Service{}, "b") // a cycle must not deadlock
		run("b", "b", manifest.Service{}, "a")
		if err := StopAll(t.Context(), rt, dir); err != nil {
			t.Fatal(err)
		}
		for id, want := range map[string]string{
			"proxy":     "drain@0s INT@30s discard@31s ",
			"sidecar":   "QUIT@31s discard@32s ",
			"app":       "INT@32s discard@33s ",
			"db":        "INT@33s discard@10m33s ",
			"leased":    "INT@0s discard@1s ",
			"unplanned": "INT@0s discard@10s ",
			"finished":  "",
		} {
			if rt.calls[id] != want {
				t.Errorf("%s: got %q, want %q", id, rt.calls[id], want)
			}
		}
	})
}
