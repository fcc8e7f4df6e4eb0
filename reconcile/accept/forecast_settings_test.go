package accept_test

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// shopIntakeWith returns a revision of one service, whose stack has the fields that are set in settings.
func shopIntakeWith(w *world.World, image string, settings manifest.Stack) accept.Intake {
	in := w.ReadRevision("apps", "shop\n web "+image)
	for field, value := range reflect.ValueOf(settings).Fields() {
		if !value.IsZero() {
			reflect.ValueOf(&in.Bundle.Stacks[0]).Elem().FieldByIndex(field.Index).Set(value)
		}
	}
	return in
}

// printPlan returns what a terminal shows of a revision.
func printPlan(w *world.World, in accept.Intake) string {
	w.T.Helper()
	plan, err := decide.Forecast(w.View(), in, w.Time())
	if err != nil {
		w.T.Fatal(err)
	}
	var out strings.Builder
	report.Text{Out: &out, Width: 200}.Plan(api.PreviewOf(w.View(), in.Bundle, plan.Steps))
	return out.String()
}

// planSettings stores a stack with some settings as deployed, and prints the plan of others beside a new image.
func planSettings(t *testing.T, before, after manifest.Stack) string {
	w := world.ForPlans(t)
	w.DeployRevision("apps", "shop\n web web:1")
	stack := w.View().Stacks.Ref("shop").Value
	release, item, _ := operate.StoreRelease(w.View(), &shopIntakeWith(w, "web:1", before).Bundle.Stacks[0], nil)
	stack.Applied = &state.Applied{Revision: stack.Applied.Revision, Release: release}
	stack.Wanted.Release = release
	w.Put(append(item, state.Set("shop", stack))...)
	return printPlan(w, shopIntakeWith(w, "web:2", after))
}

func TestPlanShowsEveryFieldOfAStack(t *testing.T) {
	const (
		derived   = "it follows from the services, whose steps show the change"
		notStored = "it is no part of a release"
	)
	except := map[string]string{
		"Name": "another name is another stack", "Services": "each has its own step",
		"Networks.Name": derived, "Volumes.Name": derived, "Secrets": derived, "HasBackups": derived, "HasStandby": derived,
		"MainContainers": derived, "ClusterIPs": derived, "Claims": derived, "ClusterWide": derived, "Project": derived,
		"Node": derived, "Charts": "a plan has a section for them", "WaveNodes": "it follows from DependsOn",
		"Networks.Overlay": "it is left out of a release until it makes a difference",
		"Origins":          notStored, "Exposed": notStored, "Metadata": notStored, "Tagged": notStored, "Dir": notStored,
		"Files": notStored, "Format": notStored, "SecretValues": notStored,
	}
	scenario.EachField(t, except, func(path string, before, after manifest.Stack) {
		if got := planSettings(t, before, after); got == planSettings(t, before, before) {
			t.Errorf("a change of %s is not shown:\n%s", path, got)
		}
	})
}

func TestPlanWarnsOfLoosenedGuardsOfAStack(t *testing.T) {
	type stack = manifest.Stack
	always := manifest.Window{Cron: "* * * * *", For: manifest.Duration(time.Hour)}
	nightly := manifest.Window{Cron: "0 0 * * *", For: manifest.Duration(24 * time.Hour)}
	freeze := manifest.Window{Deny: true, Cron: "0 0 24 12 *", For: manifest.Duration(time.Hour)}
	for _, c := range []struct {
		key              string
		looser, stricter stack
	}{
		{"pruneVolumes", stack{PruneVolumes: new(true)}, stack{}},
		{"prune", stack{}, stack{PruneOff: true}},
		{"approval", stack{}, stack{Approval: true}},
		{"policy", stack{Policy: "warn"}, stack{Policy: "enforce"}},
		{"quota", stack{Quota: manifest.Quota{Tasks: 9}}, stack{Quota: manifest.Quota{Tasks: 5}}},
		{"quota", stack{}, stack{Quota: manifest.Quota{Tasks: 5}}},
		{"drift", stack{Drift: manifest.DriftReport}, stack{}},
		{"ignoreDrift", stack{IgnoreDrift: []string{"web.resources.memory"}}, stack{}},
		{"windows", stack{}, stack{Windows: []manifest.Window{freeze}}},
		{"windows", stack{Windows: []manifest.Window{always, nightly}}, stack{Windows: []manifest.Window{always}}},
	} {
		if got := planSettings(t, c.stricter, c.looser); strings.Count(got, "WARNING: Loosens "+c.key+" of shop") != 1 {
			t.Errorf("want one warning for %s:\n%s", c.key, got)
		}
		if got := planSettings(t, c.looser, c.stricter); strings.Contains(got, "Loosens") || !strings.Contains(got, c.key) {
			t.Errorf("a stricter %s must be shown without a warning:\n%s", c.key, got)
		}
	}
}

func TestOvercommittingReservationAppliesWithAWarning(t *testing.T) {
	const reason = "node.overcommitted"
	w := world.ForPlans(t)
	w.DeployRevision("apps", "shop\n web web:1 reserve=3GiB\n api api:1 reserve=1GiB\n cron cron:1")
	tasks := w.ShopTasks()
	if got := w.Forecast("shop\n web web:1 reserve=7GiB\n api api:1 reserve=1GiB"); strings.Contains(got, reason) {
		t.Errorf("a reservation that fits has a warning:\n%s", got)
	}
	if got := w.Forecast("shop\n web web:1 reserve=8GiB"); strings.Contains(got, reason) {
		t.Errorf("a removed service still counts:\n%s", got)
	}
	const tooMuch = "shop\n web web:1 reserve=9GiB\n api api:1 reserve=1GiB\n cron cron:1"
	got := printPlan(w, w.ReadRevision("apps", tooMuch))
	want := "WARNING: shop/web overcommits node n1: its tasks reserve 10GiB of memory, and it has 8GiB"
	if strings.Count(got, "WARNING") != 1 || !strings.Contains(got, want) || len(decide.Overcommitted(w.View())) > 0 {
		t.Errorf("got:\n%s", got)
	}
	w.DeployRevision("apps", tooMuch)
	if got := decide.Overcommitted(w.View()); len(got) != 1 || got["n1"].ID != reason || !reflect.DeepEqual(tasks, w.ShopTasks()) {
		t.Errorf("got %v, with the tasks %v instead of %v", got, w.ShopTasks(), tasks)
	}
	for change, warns := range map[[2]string]bool{
		{"9GiB", "10GiB"}: true, {"web:1", "web:2"}: true, {"api:1", "api:2"}: true,
		{"cron:1", "cron:2"}: false, {"9GiB", "8GiB"}: false, {"web:1", "web:1 monitor=1m"}: false,
	} {
		if got := w.Forecast(strings.Replace(tooMuch, change[0], change[1], 1)); strings.Contains(got, reason) != warns {
			t.Errorf("%v:\n%s", change, got)
		}
	}
	w.DeployRevision("apps", "shop\n web web:1 reserve=7GiB\n api api:1")
	w.Accept(w.ReadRevision("apps", "shop\n web web:2 reserve=7GiB\n api api:1"))
	w.Propose(w.Decide())
	if got := decide.Overcommitted(w.View()); len(got) > 0 || len(w.ShopTasks()) == 0 {
		t.Errorf("a task and its replacement both count: %v", got)
	}
}

func TestPlanSaysWhoMustPromote(t *testing.T) {
	for words, waits := range map[string]bool{
		"canary=50%,promote": true, "canary=50%,1m": false, "blue-green=promote,1m": true, "blue-green=1m,1m": false,
	} {
		w := world.ForPlans(t)
		w.DeployRevision("apps", "shop\n web web:1 replicas=2 "+words)
		if got := w.Forecast("shop\n web web:2 replicas=2 " + words); strings.Contains(got, "until you promote it") != waits {
			t.Errorf("%s: %s", words, got)
		}
	}
}
