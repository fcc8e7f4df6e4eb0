package worker

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

func TestOnlyAPauseExcusesAFailedCheck(t *testing.T) {
	const timeout = 3 * time.Second
	for name, tt := range map[string]struct {
		pause  time.Duration
		hangs  bool
		probes int
	}{
		"a healthy container in a long pause":  {10 * time.Second, false, 2},
		"a hanging container in a long pause":  {10 * time.Second, true, 2},
		"a hanging container in a short pause": {time.Second, true, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			var p pauses
			end, probes := p.begin([]string{"c1"}), 0
			time.AfterFunc(tt.pause, func() { end() })
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			err := p.excuse(t.Context(), "c1", timeout, func(ctx context.Context) error {
				probes++
				if p.await(ctx, "c1"); tt.hangs {
					<-ctx.Done()
				}
				return ctx.Err()
			})(ctx)
			if (err != nil) != tt.hangs || probes != tt.probes {
				t.Errorf("%s: got %v after %d probes", name, err, probes)
			}
		})
	}
}

// refusingInspector refuses its first command, after it has run a function.
type refusingInspector struct {
	runtime.Inspector
	before func()
	calls  int
}

func (r *refusingInspector) Exec(context.Context, string, runtime.ExecRequest) (int, error) {
	if r.calls++; r.calls > 1 {
		return 0, nil
	}
	r.before()
	time.Sleep(time.Millisecond)
	return 0, runtime.ErrNotFound
}

func TestCommandThatMeetsAPauseStartsAfterIt(t *testing.T) {
	for _, isPaused := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			w := &Worker{}
			w.cfg.Inspector = &refusingInspector{before: func() {
				if isPaused {
					end := w.pauses.begin([]string{"c1"})
					time.AfterFunc(time.Second, func() { end() })
				}
			}}
			if _, err := w.Exec(t.Context(), "c1", runtime.ExecRequest{}); (err == nil) != isPaused {
				t.Errorf("paused %t: got %v", isPaused, err)
			}
		})
	}
}
