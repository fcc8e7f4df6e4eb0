package admission

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/git"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestBriefOutagesAreTolerated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var o outages
		source := &state.Source{Name: "apps", Seen: manifest.Revision{Commit: "c1"}}
		down := fmt.Errorf("load: %w", &git.Error{Reason: git.Unreachable})
		for i, poll := range []struct {
			after time.Duration
			err   error
			want  bool
		}{
			{0, down, true}, {time.Minute, &git.Error{Reason: git.TimedOut}, true}, {2 * time.Minute, down, false},
			{0, down, false}, {0, nil, false},
			// Retries and webhooks make many polls in a short time.
			{0, down, true}, {time.Second, down, true}, {time.Second, down, true}, {time.Minute, down, true},
			{time.Minute, down, false}, {0, nil, false},
			// With a long interval, two failures need not be one outage.
			{0, down, true}, {time.Hour, down, true}, {0, &git.Error{Reason: git.AuthFailed}, false},
		} {
			time.Sleep(poll.after)
			if got := o.tolerate(source, poll.err); got != poll.want {
				t.Errorf("poll %d: tolerated: %t", i, got)
			}
		}
		if o.tolerate(&state.Source{Name: "new"}, down) {
			t.Error("the failure of a new source is tolerated")
		}
	})
}
