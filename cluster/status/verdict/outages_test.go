package verdict

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

func downStack(name string, site state.Site) status.StackStatus {
	site.URL = name + ".test"
	site.Service = "web"
	site.Grade = state.SiteFailing
	return status.StackStatus{
		Name: name, Outcome: state.Outcome{Kind: state.Deployed}, Sites: []state.Site{site}, DownSince: time.Unix(int64(name[0]), 0),
		Down: state.Reason{ID: catalog.RouteErrors, Message: "fails", Cause: state.Cause{Service: "web", Site: site.URL}},
	}
}

// onlyCause returns the one cause among the concerns of some stacks.
func onlyCause(t *testing.T, stacks ...status.StackStatus) Concern {
	t.Helper()
	causes := Causes(Concerns(Evidence{Stacks: stacks}))
	if len(causes) != 1 {
		t.Fatalf("got %+v", causes)
	}
	return causes[0]
}

func TestHungProxyIsTheOneCause(t *testing.T) {
	site := state.Site{Proxy: "edge/web", Answer: state.AnswerTimeout, IsProxyHung: true}
	for name, proxy := range map[string]status.StackStatus{
		"without a site":    {Name: "edge", Ready: true},
		"with its own site": downStack("edge", state.Site{Answer: state.AnswerTimeout}),
	} {
		c := onlyCause(t, downStack("b", site), downStack("a", site), proxy)
		isAdvised := strings.Contains(c.Next, "restart edge/web")
		if c.Subject != "edge/web" || !c.IsOutage() || len(c.Affects) != 2 || !isAdvised || c.Since.Unix() != 'a' {
			t.Errorf("%s: got %+v", name, c)
		}
	}
	if c := onlyCause(t, downStack("a", site)); !strings.HasPrefix(c.Next, "run `gitopsctl restart edge/web`") {
		t.Errorf("for a reader who does not see the proxy: %+v", c)
	}
	site.Proxy = "a/proxy"
	if c := onlyCause(t, downStack("a", site)); c.Subject != site.Proxy {
		t.Errorf("in the same stack: %+v", c)
	}
}

func TestStoppedDatabaseIsTheOneCause(t *testing.T) {
	stacks := []status.StackStatus{{Name: "store", Ready: true}}
	for _, name := range []string{"a", "b"} {
		s := downStack(name, state.Site{Answer: "500"})
		s.StoppedNeed = "store/pg"
		stacks = append(stacks, s)
	}
	c := onlyCause(t, stacks...)
	if c.Subject != "store/pg" || c.Severity != SeverityCritical || c.Next != "run `gitopsctl start store/pg`" {
		t.Errorf("got %+v", c)
	}
	for _, effect := range Concerns(Evidence{Stacks: stacks})[:2] {
		if effect.CausedBy != c.Subject || !effect.IsOutage() || !strings.Contains(effect.Next, "start store/pg") {
			t.Errorf("got the effect %+v", effect)
		}
	}
}

func TestStallForAnUnrelatedSiteIsItsEffect(t *testing.T) {
	why := state.Reason{ID: catalog.SiteAwaited, Message: "a site fails", Cause: state.Cause{Code: state.CauseOtherStack, Site: "blog.test"}}
	photos := status.StackStatus{
		Name: "photos", Outcome: state.Outcome{Kind: state.Stalled, Reason: why}, Reasons: []state.Reason{why},
		Updates: []status.Update{{Service: "web", Phase: status.UpdateOpen, Checkpoint: time.Unix(1, 0)}},
	}
	c := onlyCause(t, downStack("blog", state.Site{Answer: "500"}), photos)
	isNamed := slices.Equal(c.Affects, []string{"photos"}) && strings.Contains(c.Hint, "photos")
	if c.Subject != "blog/web" || !isNamed || c.Update != "" || c.Next != "see `gitopsctl logs blog`" {
		t.Errorf("got %+v", c)
	}
	if c := onlyCause(t, photos); len(c.Steps) > 0 {
		t.Errorf("its data must stay: %+v", c)
	}
}

func TestAdviceForA503NamesPollSites(t *testing.T) {
	for answer, want := range map[state.SiteAnswer]bool{"503": true, "500": false} {
		if c := onlyCause(t, downStack("a", state.Site{Answer: answer})); strings.Contains(c.Next, "pollSites: false") != want {
			t.Errorf("%s: got %q", answer, c.Next)
		}
	}
}

func TestSeverityOfACertificate(t *testing.T) {
	for _, c := range []struct {
		certificate state.SiteCertificate
		severity    Severity
		title       string
	}{
		{state.SiteCertificate{Status: state.CertificateExpired}, SeverityError, "b.test has expired"},
		{state.SiteCertificate{Status: state.CertificateMismatched, IsLasting: true}, SeverityError, "b.test no longer matches"},
		{state.SiteCertificate{Status: state.CertificateMismatched}, SeverityWarning, "a.test expires soon"},
		{state.SiteCertificate{Status: state.CertificateExpired, IsAccepted: true}, SeverityWarning, "a.test expires soon"},
	} {
		s := status.StackStatus{Name: "shop", Ready: true, Sites: []state.Site{
			{URL: "a.test", Service: "web", Certificate: state.SiteCertificate{Status: state.CertificateExpiring}},
			{URL: "b.test", Service: "web", Certificate: c.certificate},
		}}
		got := onlyCause(t, s)
		if got.Severity != c.severity || !strings.Contains(got.Title, c.title) {
			t.Errorf("%+v: got %+v", c.certificate, got)
		}
		if v := decide(Progress{End: EndDeployed}, &s, []Concern{got}); !v.Works() {
			t.Errorf("%+v fails the deployment", c.certificate)
		}
	}
}
