package notify

import (
	"context"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	heartbeatInterval = time.Minute
	// maxMissedBeats is how many calls in a row may fail before that is a concern.
	maxMissedBeats = 2
)

// runHeartbeats calls the heartbeat URLs for as long as this node is the leader. It writes to the log only when one
// begins or ceases to fail.
func runHeartbeats(ctx context.Context, s control.State, call func(context.Context, destination) error) error {
	missed := map[string]int{}
	// The pause keeps the beats even, and all clusters from calling a monitor in the same second.
	periodic.Work{Name: "heartbeats", Interval: heartbeatInterval, Pause: heartbeatInterval}.Do(ctx, func(*state.View) {
		var items []state.Item
		for name, err := range callHeartbeats(ctx, s.View(), call) {
			last, _ := deliveries.Get(s.View(), name)
			missed[name]++
			if err == nil {
				delete(missed, name)
			}
			switch isReported := last.Value.Error != ""; {
			case err == nil && isReported:
				items = append(items, state.Item{deliveries.Set(name, delivery{})})
			case err != nil && !isReported && missed[name] > maxMissedBeats:
				items = append(items, state.Item{deliveries.Set(name, delivery{Error: clip.Fitted(err.Error(), maxText)})})
			}
		}
		_ = control.ProposeAll(ctx, s, actor, items) // the next round repeats them
	})
	return nil
}

// callHeartbeats calls all of them at once, and returns their results by name.
func callHeartbeats(ctx context.Context, v *state.View, call func(context.Context, destination) error) map[string]error {
	var calls sync.WaitGroup
	var mu sync.Mutex
	results := map[string]error{}
	for name, e := range destinations.All(v) {
		if e.Value.Type != api.NotifyHeartbeat {
			continue
		}
		calls.Go(func() {
			err := call(ctx, e.Value)
			mu.Lock()
			defer mu.Unlock()
			results[name] = err
		})
	}
	calls.Wait()
	return results
}
