package cluster

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// A configured controller runs on the leader only, and its failures restart no other controller.
func TestControllersRestartIndependently(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		var failures, starts atomic.Int32
		w.controllers = []control.Controller{
			control.OnLeader("failing", func(context.Context, control.Leader) error {
				failures.Add(1)
				return errors.New("temporary")
			}),
			control.OnLeader("writer", func(ctx context.Context, l control.Leader) error {
				starts.Add(1)
				return l.Do(ctx, func() error {
					_, err := l.Propose(ctx, state.Command{Items: []state.Item{{state.Set("mark", state.Image{})}}})
					return err
				})
			}),
		}
		b := w.first("a").join("b", state.RoleWorker)
		b.until("the write arrives and the other controller has restarted", func(v *state.View) bool {
			return v.Images.Ref("mark") != nil && failures.Load() >= 3
		})
		if starts.Load() != 1 {
			t.Errorf("the working controller started %d times", starts.Load())
		}
	})
}
