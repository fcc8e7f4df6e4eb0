package store

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestIdleServerSavesLogTimeRarely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Store{opts: Options{Dir: t.TempDir()}, fsm: newFSM(time.Now)}
		s.fsm.idleClock.setHasLeader(true)
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go s.runSaveTimeLoop(ctx)
		time.Sleep(time.Second) // the test acts between two ticks

		for range 2 {
			entry := time.Now()
			s.fsm.view.Store(&state.View{At: entry})
			s.fsm.idleClock.reset(entry)
			saves := map[time.Time]bool{}
			for time.Since(entry) < 2*time.Hour {
				time.Sleep(saveTimeInterval)
				saved := s.savedTime()
				saves[saved] = true
				limit := min(time.Since(entry)/2, maxSaveTimeInterval)
				if lost := time.Since(saved); lost > limit {
					t.Fatalf("a power cut after %v would lose %v, want at most %v", time.Since(entry), lost, limit)
				}
			}
			if len(saves) > 20 {
				t.Errorf("%d saves in two idle hours, want at most 20", len(saves))
			}
		}

		stop()
		synctest.Wait()
		if lost := time.Since(s.savedTime()); lost != 0 {
			t.Errorf("a clean stop lost %v", lost)
		}
	})
}
