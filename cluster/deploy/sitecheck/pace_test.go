package sitecheck

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestRequestsOfOneServiceTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ms = time.Millisecond
		turns := pacer{}
		start := time.Now()
		var requests sync.WaitGroup
		for i, r := range []struct {
			service       string
			takes, begins time.Duration
		}{
			{"shop/web", 30 * ms, 0},
			{"shop/web", requestTimeout, 30 * ms},
			{"blog/web", 10 * ms, 0},
			{"shop/web", 10 * ms, 280 * ms},
			{"shop/web", 10 * ms, 290 * ms},
		} {
			inTurn := turns.enqueue(r.service)
			requests.Go(func() {
				inTurn(func() {
					if got := time.Since(start); got != r.begins {
						t.Errorf("request %d began after %s, want %s", i, got, r.begins)
					}
					<-time.After(r.takes)
				})
			})
		}
		requests.Wait()
	})
}
