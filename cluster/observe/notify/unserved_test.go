package notify

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestUnservedDockerCallIsNotSent(t *testing.T) {
	for _, c := range []struct {
		reason   string
		severity api.Severity
		sent     int
	}{{"docker.unserved", api.SeverityInfo, 0}, {"docker.refused", api.SeverityWarning, 1}} {
		e := shopWith("well", time.Unix(1e9, 0))
		e.Notices = []api.Notice{{Stack: "shop", Severity: c.severity, Reason: state.Reason{ID: c.reason, Message: "a call failed"}}}
		r := receiver{to: atOnce}
		if sent := r.receive(statetest.New().View(), e); len(sent) != c.sent {
			t.Errorf("%s: sent %+v", c.reason, sent)
		}
	}
}
