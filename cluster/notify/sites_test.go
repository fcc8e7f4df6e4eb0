package notify

import (
	"slices"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestExpiryIsSentAfterItsWarning(t *testing.T) {
	r, now := receiver{}, time.Unix(1e9, 0)
	var got []api.NotifySeverity
	for _, status := range []state.CertificateStatus{state.CertificateExpiring, state.CertificateExpired, state.CertificateExpired} {
		now = now.Add(time.Minute)
		e := shopWith("well", now)
		e.Stacks[0].Sites[0].Certificate.Status = status
		for _, n := range r.receive(state.New().View(), e) {
			got = append(got, n.Severity)
		}
	}
	if !slices.Equal(got, []api.NotifySeverity{api.NotifySeverityWarning, api.NotifySeverityError}) {
		t.Errorf("got %v", got)
	}
}

func TestHungProxyIsOneAlarm(t *testing.T) {
	r, now := receiver{}, time.Unix(1e9, 0)
	var got []string
	for _, conditions := range []string{"errors", "errors", "well"} {
		now = now.Add(time.Minute)
		e := shopWith(conditions, now)
		e.Stacks[0].Sites[0].IsProxyHung = conditions == "errors"
		e.Stacks[1].Outcome = e.Stacks[0].Outcome
		e.Stacks[1].Health = e.Stacks[0].Health
		for _, n := range r.receive(state.New().View(), e) {
			got = append(got, n.Stack+" "+n.Kind)
		}
	}
	if !slices.Equal(got, []string{"edge degraded", "edge recovered"}) {
		t.Errorf("got %v", got)
	}
}
