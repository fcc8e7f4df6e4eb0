package verdict

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// stalledWorker returns a stack whose worker crashes after an update with a checkpoint, beside two services that run.
func stalledWorker() status.StackStatus {
	why := state.Reason{ID: catalog.TaskExited, Message: "exited with code 1", Cause: state.Cause{Service: "worker"}}
	return status.StackStatus{
		Name: "shop", Outcome: state.Outcome{Kind: state.Stalled, Reason: why},
		Services: []status.ServiceStatus{
			{Name: "worker", Step: state.StepPaused, Health: status.Degraded, Desired: 1, Reason: why},
			{Name: "web", Step: state.StepDone, Desired: 1, Ready: 1},
			{Name: "proxy", Step: state.StepDone, Desired: 1, Ready: 1},
		},
		Updates: []status.Update{{Service: "worker", Phase: status.UpdateOpen, Checkpoint: time.Unix(1e9, 0)}},
	}
}

func TestWayBackDependsOnTheWholeStack(t *testing.T) {
	works := state.Site{Service: "web", Proxy: "shop/proxy", Grade: state.SiteWorking}
	fails := state.Site{Service: "web", Proxy: "shop/proxy", Grade: state.SiteFailing}
	for name, c := range map[string]struct {
		sites []state.Site
		ports []manifest.Port // of web
		peers []string        // use the worker's database
		calls bool            // web names the worker in its settings
		isUp  bool
	}{
		"another service's site works":    {sites: []state.Site{works}, isUp: true},
		"one of two sites works":          {sites: []state.Site{fails, works}, isUp: true},
		"a site is not known to fail":     {sites: []state.Site{{Service: "web"}}, isUp: true},
		"an unchecked port is open":       {ports: []manifest.Port{{Published: 25}}, isUp: true},
		"only the proxy answers":          {sites: []state.Site{fails, {Service: "proxy", Grade: state.SiteWorking}}},
		"the answer is outdated":          {sites: []state.Site{{Service: "worker", Grade: state.SiteWorking}}},
		"its database has another client": {peers: []string{"web"}, isUp: true},
		"the site needs the worker":       {sites: []state.Site{works}, calls: true},
		"another site does not":           {sites: []state.Site{works, {Service: "proxy"}, {Service: "blog"}}, calls: true, isUp: true},
		"nothing has an entrance":         {},
	} {
		s := stalledWorker()
		s.Sites = c.sites
		s.Services[1].Ports = c.ports
		s.Services = append(s.Services, status.ServiceStatus{Name: "blog", Step: state.StepDone, Desired: 1, Ready: 1})
		s.Updates[0].OtherClients = c.peers
		if c.calls {
			s.Updates[0].Callers = []string{"web"}
		}
		got := Concerns(Evidence{Stacks: []status.StackStatus{s}})[0]
		abort := strings.Index(got.Next, "`gitopsctl abort shop/worker`")
		restore := strings.Index(got.Next, "`gitopsctl rollback shop --with-data`, which sets aside the writes since 2001-09-09")
		if abort < 0 || restore < 0 || abort < restore != c.isUp || strings.Contains(got.Next, "keeps all writes") != c.isUp {
			t.Errorf("%s: %s", name, got.Next)
		}
		if hasButton := len(got.Steps) > 0; hasButton == c.isUp {
			t.Errorf("%s: the buttons are %+v", name, got.Steps)
		}
	}
}

func TestLosslessCommand(t *testing.T) {
	s := stalledWorker()
	if got := LosslessCommand(&s); got != "`gitopsctl abort shop/worker`" {
		t.Errorf("during a rollout: %s", got)
	}
	if got := LosslessCommand(&status.StackStatus{Name: "shop"}); got != "`gitopsctl rollback shop`" {
		t.Errorf("after a deployment: %s", got)
	}
}

func TestMissingValueComesBeforeARestore(t *testing.T) {
	s := stalledWorker()
	s.ValuesRollback = "c1000000ffff"
	next := Concerns(Evidence{Stacks: []status.StackStatus{s}})[0].Next
	if !strings.HasPrefix(next, "run `gitopsctl rollback shop c1000000`") || strings.Contains(next, "--with-data") {
		t.Error(next)
	}
}
