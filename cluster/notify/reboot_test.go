package notify

import (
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
