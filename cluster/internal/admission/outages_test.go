package admission

import (
	"fmt"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/git"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestBriefOutagesAreTolerated(t *testing.T) {
	var o outages
	source := &state.Source{Name: "apps", Seen: manifest.Revision{Commit: "c1"}}
	down := fmt.Errorf("load: %w", &git.Error{Reason: git.Unreachable})
	for i, poll := range []struct {
		err  error
		want bool
	}{
		{down, true}, {&git.Error{Reason: git.TimedOut}, true}, {down, false}, {down, false},
		{nil, false}, {down, true}, {&git.Error{Reason: git.AuthFailed}, false},
	} {
		if got := o.tolerate(source, poll.err); got != poll.want {
			t.Errorf("poll %d: tolerated: %t", i, got)
		}
	}
	if o.tolerate(&state.Source{Name: "new"}, down) {
		t.Error("the failure of a new source is tolerated")
	}
}
