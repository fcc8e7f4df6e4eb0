package pullrequest

import (
	"net/http"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
)

func TestOnlyABriefOutageOfTheForgeIsTolerated(t *testing.T) {
	r := reviewer{interval: defaultInterval}
	down := &forge.Error{Status: http.StatusBadGateway}
	for minute, poll := range []struct {
		cause error
		want  bool
	}{{&forge.Error{}, true}, {down, true}, {down, false}, {nil, false}, {down, true}, {&forge.Error{Status: http.StatusForbidden}, false}} {
		if got := r.tolerate(poll.cause, time.Unix(60*int64(minute), 0)); got != poll.want {
			t.Errorf("minute %d: got %t", minute, got)
		}
	}
}
