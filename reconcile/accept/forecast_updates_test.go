package accept_test

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestRestartOfADatabaseNamesItsClients(t *testing.T) {
	const rest = " external-net=back\n web web:1 after=db\n seed seed:1 job after=db\n static static:1\n" +
		"wiki\n app app:1 external-net=back env.DB_HOST=db"
	w := world.ForPlans(t)
	w.DeployRevision("apps", "shop\n db postgres:17.1"+rest)
	w.DeployRevision("apps#1", "other\n app app:1 external-net=back env.DB_HOST=db")
	if got := w.Forecast("shop\n db postgres:17.2" + rest); !strings.Contains(got, "; it is the database of shop/web, wiki/app]") {
		t.Errorf("got %s", got)
	}
}

func TestLastDowntimeIsStoredUntilTheNextUpdate(t *testing.T) {
	w := world.ForPlans(t)
	lastDown := func() int { return w.View().Services.Ref("shop/web").Value.LastDownSeconds }
	w.DeployRevision("apps", "shop\n web web:1 check")
	if lastDown() != 0 {
		t.Errorf("the first start counts as %d seconds", lastDown())
	}
	w.Accept(w.ReadRevision("apps", "shop\n web web:2 check"))
	for range 10 {
		if w.Propose(w.Decide()); !w.View().Services.Ref("shop/web").Value.DownSince.IsZero() {
			break
		}
		w.Nodes()
	}
	w.Now = w.Now.Add(12 * time.Second)
	if w.Settle(false); lastDown() != 12 {
		t.Errorf("got %d seconds, want 12", lastDown())
	}
	if w.DeployRevision("apps", "shop\n web web:3 check order=start-first"); lastDown() != 0 {
		t.Errorf("an update without downtime leaves %d seconds", lastDown())
	}
}

func TestPlanPromisesNoLackOfRestartsIfTasksMove(t *testing.T) {
	for want, change := range map[string]func(*manifest.Placement){
		"may then move and restart": func(p *manifest.Placement) { p.Rebalance = true },
		"must move":                 func(p *manifest.Placement) { p.Constraints = []string{"node.labels.gpu==yes"} },
	} {
		w := world.ForPlans(t)
		w.DeployRevision("apps", "shop\n web web:1 replicas=2")
		in := w.ReadRevision("apps", "shop\n web web:1 replicas=2")
		change(&in.Bundle.Stacks[0].Services[0].Placement)
		plan, err := decide.Forecast(w.View(), in, w.Time())
		if err != nil {
			t.Fatal(err)
		}
		if why := plan.Steps[0].Reason; !strings.Contains(why.Message, want) {
			t.Errorf("got %q, want %q", why.Message, want)
		}
	}
}
