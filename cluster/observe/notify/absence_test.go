package notify

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestLongStandstillIsReportedOnce(t *testing.T) {
	withCluster(t, api.NotifySettings{}, func(c *testCluster) {
		var lag time.Duration
		standStill := func(d time.Duration) {
			lag += d
			c.apply(state.Set(state.EventKey(time.Now(), 0), state.Event{
				Time: time.Now().Add(lag), Kind: "standstill", Reason: state.Reason{ID: catalog.ClusterStandstill},
			}))
		}
		standStill(0)
		standStill(4 * time.Minute)
		standStill(4 * time.Minute)
		c.expect(time.Hour)
		standStill(8 * time.Minute) // an idle server may not have saved that much
		c.expect(time.Hour)
		standStill(125 * time.Minute)
		c.expect(time.Minute, "notice  x1")
		c.elect()
		c.expect(time.Hour)
		got := observe(c.View(), api.Evidence{}, time.Now()).occurrences["standstill/"]
		if len(got) != 1 || got[0].Title != "the cluster had no leader for at least 1h54m" {
			t.Errorf("got %+v", got)
		}
	})
}

func TestHeartbeat(t *testing.T) {
	withCluster(t, api.NotifySettings{}, func(c *testCluster) {
		c.apply(destinations.Set("beat", destination{NotifySettings: api.NotifySettings{Name: "beat", Type: api.NotifyHeartbeat}}))
		var calls atomic.Int32
		var isDown atomic.Bool
		go runHeartbeats(c.t.Context(), c, func(context.Context, destination) error {
			if calls.Add(1); isDown.Load() {
				return errors.New("connection refused")
			}
			return nil
		})
		index := c.View().Index
		time.Sleep(10*heartbeatInterval - time.Second)
		if calls.Load() != 10 || c.View().Index != index {
			t.Errorf("%d calls and %d log entries, want 10 and none", calls.Load(), c.View().Index-index)
		}
		for i, step := range []struct{ isDown, isReported bool }{{true, false}, {true, false}, {true, true}, {false, false}} {
			isDown.Store(step.isDown)
			time.Sleep(heartbeatInterval)
			if got := failureNotices(c.View()); (len(got) > 0) != step.isReported {
				t.Errorf("step %d: %v", i, got)
			}
		}
		c.apply(nodeLost)
		c.expect(time.Minute, "node-lost n1 x1") // only to the other destination
	})
}
