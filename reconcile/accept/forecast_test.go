package accept_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/accept/forecast"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

func TestForecastWarnsOfDowntime(t *testing.T) {
	for words, want := range map[string]bool{
		"":                            true,
		"order=start-first":           false,
		"order=start-first exclusive": true,
		"replicas=2":                  false,
		"replicas=2 parallelism=0":    true,
		"job":                         false,
	} {
		w := world.ForPlans(t)
		w.DeployRevision("apps", "shop\n web web:1 "+words)
		if got := w.Forecast("shop\n web web:2 " + words); strings.Contains(got, forecast.ReasonDowntime) != want {
			t.Errorf("%s: %s", words, got)
		}
	}
}

func TestForecastNamesWaitsAndPorts(t *testing.T) {
	w := world.ForPlans(t)
	w.DeployRevision("apps", "shop\n web web:1")
	for revision, want := range map[string][]string{
		"shop approval\n web web:2":                 {"wait stack.approval", "replace"},
		"shop suspend\n web web:2":                  {"wait stack.suspended", "replace"},
		"shop window=allow,@yearly,1s\n web web:2":  {"wait stack.window", "replace"},
		"shop\n web web:1 replicas=0":               {"scaled to 0"},
		"shop\n web web:1\n api api:1 port=80:8080": {"publishing 80:8080/tcp"},
	} {
		got := w.Forecast(revision)
		if slices.ContainsFunc(want, func(text string) bool { return !strings.Contains(got, text) }) {
			t.Errorf("%q: got %s, want %q", revision, got, want)
		}
	}
}

func TestProductionWinsAPortAgainstAPreview(t *testing.T) {
	w := world.ForPlans(t)
	w.DeployRevision("apps#1", "shop-pr-1\n web web:1 port=80")
	port := func() uint16 { return w.View().Services.Ref("shop-pr-1/web").Value.Ports["tcp/80"] }
	if port() != 30000 {
		t.Fatalf("the preview has port %d", port())
	}
	w.DeployRevision("apps", "site\n web web:1 port=30000:80")
	if status, _ := status.OfStack(w.View(), "site"); port() != 30001 || !status.Ready || len(status.Reasons) > 0 {
		t.Errorf("the preview has port %d, and production is %+v", port(), status)
	}
}

func TestRestartNamesWhatItWaitsFor(t *testing.T) {
	w := world.ForPlans(t)
	w.DeployRevision("apps", "site\n app app:1\n proxy proxy:1 after=app")
	delay := func() string {
		svc := w.View().Services.Ref("site/proxy").Value
		svc.Restart, svc.Step = svc.Restart+1, state.StepUpdating
		return operate.RestartDelay(w.View(), w.View().Stacks.Ref("site").Value, svc).Message
	}
	if got := delay(); got != "" {
		t.Errorf("an idle stack waits: %s", got)
	}
	w.Accept(w.ReadRevision("apps", "site\n app app:2\n proxy proxy:1 after=app"))
	w.Propose(w.Decide())
	if got := delay(); got != "waiting for app to be updated" {
		t.Errorf("got %q", got)
	}
}

func TestForecastListsAVolumeThatOneServiceLeavesAndAnotherTakesAlong(t *testing.T) {
	w := world.ForPlans(t)
	w.DeployRevision("apps", "shop prune-volumes=on\n api api:1 volume=a\n web web:1 volume=a")
	if got := w.Forecast("shop prune-volumes=on\n api api:1"); !strings.Contains(got, "with its data") {
		t.Errorf("the plan hides the deletion:\n%s", got)
	}
}
