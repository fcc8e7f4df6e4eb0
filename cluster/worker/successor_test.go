package worker

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/service/converge"
)

type agedLog struct {
	oneLog
	age time.Duration
}

func (l *agedLog) Age() time.Duration { return l.age }
func (l *agedLog) SyncView() error    { return nil }

func TestAnAbandonedBackupNeverSucceeds(t *testing.T) {
	log := &agedLog{}
	cfg := Config{Node: "n1", Cluster: "c", DataRoot: t.TempDir(), Log: log}
	w := New(cfg)
	now := time.Now()
	expectStart := func(when string, at time.Time, want bool) {
		t.Helper()
		if got, err := w.abandon("b1", at); got != want || err != nil {
			t.Errorf("%s, the services may start: %t (%v), want %t", when, got, err, want)
		}
	}
	err := w.WhileStopped(t.Context(), "b1", func(ctx context.Context) error {
		expectStart("with a leader", now, false)
		log.age = converge.LeaderlessDelay
		expectStart("while the backup still reads", now, false)
		if ctx.Err() == nil {
			t.Error("the backup was not canceled")
		}
		expectStart("while it hangs", now.Add(abandonLimit), true)
		return nil
	})
	if !errors.Is(err, errAbandoned) {
		t.Errorf("the backup ended with %v", err)
	}

	log.age = 0
	w = New(cfg)
	expectStart("after a reboot", now, true)
	succeed := func(context.Context) error { return nil }
	if err := w.WhileStopped(t.Context(), "b1", succeed); !errors.Is(err, errAbandoned) {
		t.Errorf("after a reboot, the backup ended with %v", err)
	}
	if err := w.WhileStopped(t.Context(), "b2", succeed); err != nil {
		t.Errorf("the next backup ended with %v", err)
	}
}
