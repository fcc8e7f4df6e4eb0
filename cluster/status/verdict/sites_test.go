package verdict

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

func TestProxyGetsOneWarningForItsCertificates(t *testing.T) {
	stacks := []status.StackStatus{{Name: "edge", Ready: true}}
	for _, name := range []string{"blog", "shop"} {
		site := state.Site{URL: name + ".test", Service: "web", Proxy: "edge/proxy"}
		site.Certificate.Status = state.CertificateMismatched
		stacks = append(stacks, status.StackStatus{Name: name, Ready: true, Sites: []state.Site{site}})
	}
	for subject, visible := range map[string][]status.StackStatus{"edge/proxy": stacks, "shop/web": stacks[2:]} {
		all := Concerns(Evidence{Stacks: visible})
		if len(all) != 1 || all[0].Subject != subject || all[0].Reason != catalog.SiteCertificate {
			t.Errorf("want a warning for %s, got %+v", subject, all)
		}
	}
}

func TestOlderMaintenancePageBlamesNoUpdateAndCanBeAccepted(t *testing.T) {
	c := Concerns(Evidence{Stacks: []status.StackStatus{{
		Name:    "shop",
		Outcome: state.Outcome{Kind: state.Deployed},
		Updates: []status.Update{{Service: "web", From: "shop:1", To: "shop:2"}},
		Sites:   []state.Site{{URL: "shop.test", Answer: "503", IsUnrelated: true}},
		Down:    state.Reason{ID: catalog.RouteErrors, Message: "fails", Cause: state.Cause{Service: "web", Site: "shop.test"}},
	}}})[0]
	if c.Update != "" || len(c.Steps) != 1 || c.Steps[0].Kind != StepAccept {
		t.Errorf("got %+v", c)
	}
}

func TestStackBehindAStoppedProxyGetsAWarning(t *testing.T) {
	all := Concerns(Evidence{Stacks: []status.StackStatus{{Name: "shop", Ready: true, StoppedProxy: "edge/proxy"}}})
	if len(all) != 1 || all[0].Severity != SeverityWarning || all[0].Next != "run `gitopsctl start edge/proxy`" {
		t.Errorf("got %+v", all)
	}
}
