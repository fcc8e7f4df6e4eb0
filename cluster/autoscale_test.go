package cluster

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A service follows what a server says there is to do, and nothing is written to the log while that stays the same.
func TestScaledByAServer(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for the default monitor period")
	}
	t.Parallel()
	var jobs atomic.Int64
	asked := make(chan struct{})
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		select {
		case asked <- struct{}{}:
		default:
		}
		if n := jobs.Load(); n >= 0 {
			fmt.Fprintf(w, `{"jobs": %d}`, n)
		}
	}))
	t.Cleanup(srv.Close)
	r := newRig(t)
	r.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1"})
	r.start(setup{sources: []state.Source{{Name: "fleet"}}})
	r.status("shop", status.Synced, "")

	svc, _ := r.View().Services.Get("shop/web")
	spec, _ := r.View().Specs.Get(svc.Value.Target)
	// The interval is also the deadline of a measurement, and a missed one is written to the log.
	spec.Value.Service.Autoscale = &manifest.Autoscale{Max: 5, Interval: manifest.Duration(500 * time.Millisecond), Up: manifest.DefaultUp, Down: manifest.DefaultDown,
		Metrics: []manifest.ScaleMetric{{HTTP: srv.URL, JSON: "jobs", Target: "10"}}}
	jobs.Store(25)
	r.put(state.Set(svc.Value.Target, spec.Value), state.Set("shop/web", svc.Value))
	has := func(tasks int, why string) {
		t.Helper()
		r.until(fmt.Sprintf("there are %d tasks %s", tasks, why), func(v *state.View) bool {
			r.obey(v)
			st, _ := status.OfStack(v, "shop")
			settled := !slices.ContainsFunc(st.Services[0].Tasks, func(t status.TaskStatus) bool { return t.Done.IsZero() })
			return settled && st.Ready && st.Services[0].Ready == tasks && st.Services[0].Reason.ID == why
		})
	}
	has(3, "")
	index := r.View().Index
	for range 4 {
		<-asked
	}
	if now := r.View().Index; now != index {
		t.Errorf("%d entries were written while nothing changed", now-index)
	}
	jobs.Store(-1)
	has(3, catalog.AutoscaleUnmeasured)
	jobs.Store(25)
	has(3, "")

	for _, req := range []api.MeasureRequest{{Task: "shop/web.1.1", Scales: "shop/web"}, {Task: "shop/web.1.1", Scales: "shop/web", Metric: 1}, {Task: "shop/web.1.1", Scales: "shop/db"}} {
		if _, err := r.meter.Measure(t.Context(), req); api.KindOf(err) != api.Conflict {
			t.Errorf("a node asks a task what nobody wants of it: %+v, %v", req, err)
		}
	}
}
