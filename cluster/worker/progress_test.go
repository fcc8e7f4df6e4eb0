package worker

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// stalledRegistry sends the start of an image and then nothing.
type stalledRegistry struct{ runtime.Images }

func (stalledRegistry) Ensure(ctx context.Context, _, _, _ string) (runtime.Image, error) {
	runtime.ReportProgress(ctx, 1<<20, 4<<20)
	<-ctx.Done()
	return runtime.Image{}, ctx.Err()
}

func TestStalledPullIsReportedAndCanceled(t *testing.T) {
	const progress = "pulling image web:1: 1.0 of 4.0 MiB"
	for cause, want := range map[state.Reason]state.Reason{
		{}: {ID: catalog.ImagePulling, Message: progress},
		{ID: catalog.ImageRegistry, Message: "timeout"}: {ID: catalog.ImageRegistry, Message: "timeout; now " + progress},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := New(Config{Log: &oneLog{state: statetest.New()}, Images: stalledRegistry{}})
			a := &converge.Assignment{Task: state.Task{ID: "shop/web.1.1", Desired: state.DesiredRun}}
			a.Spec.Containers = []manifest.Container{{Name: "web", Image: "web:1"}}
			assigned := map[string]*converge.Assignment{a.ID: a}
			w.lastReports[a.ID] = state.Report{Reason: cause, Images: map[string]string{"web": "d1"}}
			var group sync.WaitGroup
			w.startAction(t.Context(), &group, w.cfg.Log.View(), a, converge.Action{Verb: converge.Pull, Task: a.ID})
			synctest.Wait()
			for _, want := range []state.Reason{cause, want, want} {
				time.Sleep(time.Until(w.trackPreparations(assigned, time.Now())))
				if got := w.lastReports[a.ID].Reason; got != want {
					t.Errorf("got %v, want %v", got, want)
				}
			}
			a.Desired = state.DesiredStop
			w.trackPreparations(assigned, time.Now())
			group.Wait()
			w.runPendingEvents()
			if m := w.memory[a.ID]; m.Busy || m.Trouble != nil {
				t.Errorf("after cancellation: %+v", m.Memory)
			}
		})
	}
}
