package worker

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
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
