package decide_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/accept/forecast"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

func newPlanWorld(t *testing.T) *world {
	w := &world{t: t, state: statetest.New(), now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)}
	w.put(state.Set("n1", state.Node{Name: "n1", Block: "10.1.0.0/20", CPU: 4e9, Memory: 8 << 30}),
		state.Set("apps", state.Source{Name: "apps", Yes: true}),
		state.Set("apps#1", state.Source{Name: "apps#1", Yes: true}))
	return w
}

func (w *world) readRevision(source, text string) accept.Intake {
	w.t.Helper()
	in, err := scenario.Intake(source, fmt.Sprintf("c%df", w.entry), text)
	if err != nil {
		w.t.Fatal(err)
	}
	return in
}

func (w *world) deployRevision(source, text string) {
	w.accept(w.readRevision(source, text))
	w.settle(false)
}

func (w *world) forecast(text string) string {
	w.t.Helper()
	plan, err := decide.Forecast(w.view(), w.readRevision("apps", text), w.time())
	if err != nil {
		w.t.Fatal(err)
	}
	var out strings.Builder
	for _, s := range plan.Steps {
		fmt.Fprintln(&out, s.Action, s.Reason.ID, s.Reason.Message, s.Warnings)
	}
	return out.String()
}

func TestForecastWarnsOfDowntime(t *testing.T) {
	for words, want := range map[string]bool{
		"":                            true,
		"order=start-first":           false,
		"order=start-first exclusive": true,
		"replicas=2":                  false,
		"replicas=2 parallelism=0":    true,
		"job":                         false,
	} {
		w := newPlanWorld(t)
		w.deployRevision("apps", "shop\n web web:1 "+words)
		if got := w.forecast("shop\n web web:2 " + words); strings.Contains(got, forecast.ReasonDowntime) != want {
			t.Errorf("%s: %s", words, got)
		}
	}
}

func TestForecastNamesWaitsAndPorts(t *testing.T) {
	w := newPlanWorld(t)
	w.deployRevision("apps", "shop\n web web:1")
	for revision, want := range map[string][]string{
		"shop approval\n web web:2":                 {"wait stack.approval", "replace"},
		"shop suspend\n web web:2":                  {"wait stack.suspended", "replace"},
		"shop window=allow,@yearly,1s\n web web:2":  {"wait stack.window", "replace"},
		"shop\n web web:1 replicas=0":               {"scaled to 0"},
		"shop\n web web:1\n api api:1 port=80:8080": {"publishing 80:8080/tcp"},
	} {
		got := w.forecast(revision)
		if slices.ContainsFunc(want, func(text string) bool { return !strings.Contains(got, text) }) {
			t.Errorf("%q: got %s, want %q", revision, got, want)
		}
	}
}

func TestProductionWinsAPortAgainstAPreview(t *testing.T) {
	w := newPlanWorld(t)
	w.deployRevision("apps#1", "shop-pr-1\n web web:1 port=80")
	port := func() uint16 { return w.view().Services.Ref("shop-pr-1/web").Value.Ports["tcp/80"] }
	if port() != 30000 {
		t.Fatalf("the preview has port %d", port())
	}
	w.deployRevision("apps", "site\n web web:1 port=30000:80")
	if status, _ := status.OfStack(w.view(), "site"); port() != 30001 || !status.Ready || len(status.Reasons) > 0 {
		t.Errorf("the preview has port %d, and production is %+v", port(), status)
	}
}

func TestRestartNamesWhatItWaitsFor(t *testing.T) {
	w := newPlanWorld(t)
	w.deployRevision("apps", "site\n app app:1\n proxy proxy:1 after=app")
	delay := func() string {
		svc := w.view().Services.Ref("site/proxy").Value
		svc.Restart, svc.Step = svc.Restart+1, state.StepUpdating
		return operate.RestartDelay(w.view(), w.view().Stacks.Ref("site").Value, svc).Message
	}
	if got := delay(); got != "" {
		t.Errorf("an idle stack waits: %s", got)
	}
	w.accept(w.readRevision("apps", "site\n app app:2\n proxy proxy:1 after=app"))
	w.propose(w.decide())
	if got := delay(); got != "waiting for app to be updated" {
		t.Errorf("got %q", got)
	}
}

func TestForecastListsAVolumeThatOneServiceLeavesAndAnotherTakesAlong(t *testing.T) {
	w := newPlanWorld(t)
	w.deployRevision("apps", "shop prune-volumes=on\n api api:1 volume=a\n web web:1 volume=a")
	if got := w.forecast("shop prune-volumes=on\n api api:1"); !strings.Contains(got, "with its data") {
		t.Errorf("the plan hides the deletion:\n%s", got)
	}
}
