package verdict

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

func TestOnlyACheckedSiteIsGreen(t *testing.T) {
	running := status.ServiceStatus{Health: status.Healthy, Ready: 1, Desired: 1}
	stopped := status.ServiceStatus{Health: status.Suspended, Desired: 1, Reason: state.Reason{ID: catalog.ServiceStopped}}
	expired := state.SiteCertificate{Status: state.CertificateExpired}
	for _, c := range []struct {
		svc    status.ServiceStatus
		site   state.Site
		text   string
		answer state.SiteAnswer
	}{
		{running, state.Site{Answer: "200"}, "working", "200"},
		{running, state.Site{Answer: "302"}, "working", "302"},
		{running, state.Site{Answer: "302", Proxy: "edge/proxy"}, "not checked", "302"},
		{running, state.Site{Answer: "401", Proxy: "edge/proxy"}, "not checked", "401"},
		{running, state.Site{Answer: "200", NotWatched: "it is not polled"}, "working, not watched", "200"},
		{running, state.Site{Answer: "404", Accepted: "404"}, "accepted", "404"},
		{running, state.Site{Answer: "200", Certificate: expired}, "certificate expired", "200"},
		{stopped, state.Site{Answer: "200"}, "stopped", state.AnswerIdle},
		{status.ServiceStatus{Health: status.Healthy, Asleep: true}, state.Site{Answer: "200"}, "asleep", state.AnswerIdle},
		{status.ServiceStatus{Health: status.Degraded}, state.Site{Answer: state.AnswerIdle}, "down", state.AnswerNoTask},
		{status.ServiceStatus{Health: status.Progressing}, state.Site{Answer: "200"}, "not checked", "200"},
	} {
		c.svc.Name, c.site.Service, c.site.Grade = "web", "web", state.SiteWorking
		stacks := []status.StackStatus{{Health: c.svc.Health, Services: []status.ServiceStatus{c.svc}, Sites: []state.Site{c.site}}}
		AddDisplays(&state.View{}, stacks, nil)
		got := stacks[0].Sites[0]
		if got.Display.Text != c.text || got.Answer != c.answer || (got.Display.Tone == state.ToneGood) != (c.text == "working") {
			t.Errorf("got %v with the answer %s, want %s with %s", got.Display, got.Answer, c.text, c.answer)
		}
	}
}

func TestImageThatServesComesFirst(t *testing.T) {
	for want, images := range map[string][]string{
		"":                                {"a.test/web:2"},
		"a.test/web:1 (not web:2)":        {"a.test/web:1", "a.test/web:1"},
		"a.test/web:1 and web:2":          {"a.test/web:2", "a.test/web:1"},
		"b.test/web:2 (not a.test/web:2)": {"b.test/web:2"},
	} {
		svc := status.ServiceStatus{Image: "a.test/web:2"}
		for _, image := range images {
			task := status.TaskStatus{Image: image, Report: state.Report{Phase: state.PhaseRunning, Health: state.HealthHealthy}}
			task.Desired = state.DesiredRun
			svc.Tasks = append(svc.Tasks, task)
		}
		if got := displayImage(&svc); got != want {
			t.Errorf("tasks with %v: got %q, want %q", images, got, want)
		}
	}
}

func TestFailedPullNamesItsUpdate(t *testing.T) {
	task := status.TaskStatus{Report: state.Report{Phase: state.PhasePulling}}
	task.ID = "shop/web.1.2"
	stacks := []status.StackStatus{{
		Name:     "shop",
		Health:   status.Progressing,
		Services: []status.ServiceStatus{{Name: "web", Health: status.Progressing, Tasks: []status.TaskStatus{task}}},
		Updates:  []status.Update{{Service: "web", Phase: status.UpdateOpen, From: "web:1", To: "web:2"}},
	}}
	concerns := []Concern{
		{Stack: "shop", Subject: "shop/web", Task: task.ID},
		{Stack: "shop", Subject: "shop/web", Task: "shop/web.1.1"},
	}
	if AddDisplays(&state.View{}, stacks, concerns); concerns[0].Update == "" || concerns[1].Update != "" {
		t.Errorf("the new task blames %q, and the old one %q", concerns[0].Update, concerns[1].Update)
	}
}
