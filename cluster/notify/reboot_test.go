package notify

import (
	"slices"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestSiteMayStartSlowlyAfterAReboot(t *testing.T) {
	for _, c := range []struct {
		node       string // each stack runs on the node with its name
		after      time.Duration
		wantsAlarm bool
	}{
		{"shop", state.BootGrace / 2, false},
		{"edge", state.BootGrace / 2, false},
		{"shop", state.BootGrace * 2, true},
		{"other", state.BootGrace / 2, true},
	} {
		booted := time.Now()
		e := shopWith("errors", booted.Add(c.after))
		e.Nodes = []api.NodeInfo{{ID: c.node, Node: state.Node{Name: c.node, Booted: booted}}}
		for i := range e.Stacks {
			tasks := []reconcile.TaskStatus{{Task: state.Task{Node: e.Stacks[i].Name}}}
			e.Stacks[i].Services = []reconcile.ServiceStatus{{Name: "web", Health: reconcile.Healthy, Tasks: tasks}}
		}
		for _, stack := range e.Stacks {
			for i := range stack.Sites {
				stack.Sites[i].Certificate.Status = state.CertificateMismatched
			}
		}
		warning := observe(state.New().View(), e)["notice/site.certificate/edge"].problem
		if isProxyStarting := c.node == "edge"; (warning == nil) != isProxyStarting {
			t.Errorf("%s after the reboot of %s: got %+v", c.after, c.node, warning)
		}
		if hasAlarm := observe(state.New().View(), e)["health/shop"].problem != nil; hasAlarm != c.wantsAlarm {
			t.Errorf("%s after the reboot of %s: alarm %v, want %v", c.after, c.node, hasAlarm, c.wantsAlarm)
		}
	}
}

func TestServiceMayExitWhileItsDependencyRestarts(t *testing.T) {
	for name, c := range map[string]struct {
		stack      string
		uptime     time.Duration // of the dependency
		ended      string        // its previous attempt
		wantsAlarm bool
	}{
		"after a backup":     {"web", returnGrace / 2, "", false},
		"after a boot":       {"web", returnGrace / 2, "task.lost", false},
		"beside a worker":    {"web", returnGrace / 2, "task.exited", true},
		"for too long":       {"web", returnGrace * 2, "", true},
		"after a deployment": {"web+just", returnGrace / 2, "", true},
		"in a deployment":    {"web+deploying", returnGrace / 2, "", true},
	} {
		e := shopWith(c.stack, time.Now())
		shop := &e.Stacks[slices.IndexFunc(e.Stacks, func(s reconcile.StackStatus) bool { return s.Name == "shop" })]
		shop.Services[0].Stack = shop.Name
		shop.Services[0].DependsOn = []string{"db"}
		shop.Services[0].Reason = state.Reason{ID: "task.exited", Message: "exited with code 1"}
		report := state.Report{Phase: state.PhaseRunning, Health: state.HealthHealthy, StartedUnix: e.Now.Add(-c.uptime).Unix()}
		report.Ended.ID = c.ended
		db := reconcile.ServiceStatus{Name: "db", Health: reconcile.Healthy, Tasks: []reconcile.TaskStatus{{Report: report}}}
		shop.Services = append(shop.Services, db)
		if sent := (receiver{}).receive(state.New().View(), e); (len(sent) > 0) != c.wantsAlarm {
			t.Errorf("%s: sent %+v", name, sent)
		}
	}
}
