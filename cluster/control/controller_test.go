package control

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestFailedControllerRestartsAloneWithBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fatal := errors.New("fatal")
		began, healthyStarts := time.Now(), 0
		var starts []int
		s := Supervisor{Logger: slog.New(slog.DiscardHandler), Fatal: fatal}
		err := s.RunNode(t.Context(), nil, []Controller{
			OnNode("healthy", func(ctx context.Context, _ State) error {
				healthyStarts++
				<-ctx.Done()
				return ctx.Err()
			}),
			OnNode("failing", func(context.Context, State) error {
				starts = append(starts, int(time.Since(began).Seconds()))
				switch len(starts) {
				case 6:
					time.Sleep(stableAfter)
				case 7:
					return fatal
				}
				return errors.New("temporary")
			}),
			OnLeader("leader", func(context.Context, Leader) error {
				t.Error("a leader controller ran as a node controller")
				return nil
			}),
		})
		if !errors.Is(err, fatal) || healthyStarts != 1 {
			t.Errorf("got %v and %d starts of the healthy controller, want the fatal error and 1", err, healthyStarts)
		}
		if want := []int{0, 1, 3, 7, 15, 23, 84}; !slices.Equal(starts, want) {
			t.Errorf("started after %v seconds, want %v", starts, want)
		}
	})
}
