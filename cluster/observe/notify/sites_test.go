package notify

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestExpiryIsSentAfterItsWarning(t *testing.T) {
	r, now := receiver{to: atOnce}, time.Unix(1e9, 0)
	var got []api.NotifySeverity
	for _, status := range []state.CertificateStatus{state.CertificateExpiring, state.CertificateExpired, state.CertificateExpired} {
		now = now.Add(time.Minute)
		e := shopWith("well", now)
		e.Stacks[0].Sites[0].Certificate.Status = status
		for _, n := range r.receive(statetest.New().View(), e) {
			got = append(got, n.Severity)
		}
	}
	if !slices.Equal(got, []api.NotifySeverity{api.NotifySeverityWarning, api.NotifySeverityError}) {
		t.Errorf("got %v", got)
	}
}

func TestHungProxyIsOneAlarm(t *testing.T) {
	r, now := receiver{to: atOnce}, time.Unix(1e9, 0)
	var got []string
	for _, conditions := range []string{"errors", "errors", "well"} {
		now = now.Add(time.Minute)
		e := shopWith(conditions, now)
		e.Stacks[0].Sites[0].IsProxyHung = conditions == "errors"
		e.Stacks[1].Outcome = e.Stacks[0].Outcome
		e.Stacks[1].Health = e.Stacks[0].Health
		for _, n := range r.receive(statetest.New().View(), e) {
			got = append(got, n.Stack+" "+n.Kind)
		}
	}
	if !slices.Equal(got, []string{"edge degraded", "edge recovered"}) {
		t.Errorf("got %v", got)
	}
}

func TestEachExpiredCertificateIsSentOnce(t *testing.T) {
	r, now := receiver{to: atOnce}, time.Unix(1e9, 0)
	first := state.SiteCertificate{Status: state.CertificateExpired, Expires: now}
	second := state.SiteCertificate{Status: state.CertificateExpired, Expires: now.Add(time.Hour)}
	var got []string
	for _, certificates := range []map[string]state.SiteCertificate{
		{"b.test": first},
		{"a.test": first, "b.test": first}, // a wildcard
		{"a.test": first, "b.test": first, "c.test": second},
		{"c.test": second},
	} {
		now = now.Add(time.Hour)
		e := shopWith("well", now)
		site := e.Stacks[0].Sites[0]
		e.Stacks[0].Sites = nil
		for _, host := range state.Keys(certificates) {
			site.URL, site.Certificate = host, certificates[host]
			e.Stacks[0].Sites = append(e.Stacks[0].Sites, site)
		}
		for _, n := range r.receive(statetest.New().View(), e) {
			got = append(got, n.Title)
		}
	}
	if len(got) != 2 || !strings.Contains(got[0], "b.test has expired") || !strings.Contains(got[1], "c.test has expired") {
		t.Errorf("got %q", got)
	}
}
