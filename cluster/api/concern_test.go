package api_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/compat/sentence"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// concernBackend has two healthy stacks of one source: shop on the node alpha, and wiki on beta.
type concernBackend struct {
	api.Backend
	state   *state.State
	notices []api.Notice
}

func (b concernBackend) View() *state.View                { return b.state.View() }
func (b concernBackend) Notices(*state.View) []api.Notice { return b.notices }

func newConcernBackend(t *testing.T, changes []state.Change, notices []api.Notice) concernBackend {
	t.Helper()
	all := []state.Change{
		state.Set("apps", state.Source{Name: "apps"}),
		state.Set("s", state.Spec{Service: manifest.Service{Name: "web", Replicas: 1, Containers: []manifest.Container{{Name: "web"}}}}),
		state.Set("r", state.Release{Services: map[string]string{"web": "s"}}),
	}
	for stack, node := range map[string]string{"shop": "alpha", "wiki": "beta"} {
		id := stack + "/web.1.1"
		all = append(all,
			state.Set(node, state.Node{Name: node}),
			state.Set(stack, state.Stack{
				Name: stack, Source: "apps", Applied: &state.Applied{Release: "r"}, Outcome: state.Outcome{Kind: state.Deployed},
				Wanted: state.Wanted{Release: "r", Decision: state.DecisionAccepted},
			}),
			state.Set(stack+"/web", state.Service{Target: "s"}),
			state.Set(id, state.Task{ID: id, Stack: stack, Service: "web", Slot: 1, Node: node, Spec: "s", Desired: state.DesiredRun}),
			state.Set(id, state.Report{Node: node, Phase: state.PhaseRunning, Health: state.HealthHealthy}))
	}
	b := concernBackend{state: state.New(), notices: notices}
	for _, change := range append(all, changes...) {
		data, err := state.Encode(state.Command{Format: state.Format, At: time.Now(), Items: []state.Item{{change}}})
		if err == nil {
			_, err = b.state.Apply(b.View().Index+1, 1, data)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return b
}

func TestConcernsByReader(t *testing.T) {
	waiting := []state.Reason{{ID: "prune.budget", Message: "it removes too much"}}
	for name, c := range map[string]struct {
		changes []state.Change
		notices []api.Notice
		// all is the list without a filter, shop that of `status shop`, and scoped that of a token for shop.
		all, shop, scoped string
	}{
		"healthy": {},
		"dead node": {
			changes: []state.Change{state.Set("beta", state.Node{Name: "beta", Gone: &state.Gone{}})},
			all:     "critical wiki/web task.node-gone, error node beta node.gone",
		},
		"drained node": {
			changes: []state.Change{state.Set("c", state.Node{Name: "c", Gone: &state.Gone{}, Availability: state.Drained})},
			all:     "warning node c node.gone",
		},
		"stopped runtime, which also keeps the node from its peers": {
			changes: []state.Change{
				state.Set("alpha", state.Node{Name: "alpha", Stuck: sentence.RuntimeDown}),
				state.Set("beta", state.Node{Name: "beta", Unreachable: []string{"alpha"}}),
			},
			all:    "critical node alpha node.runtime, critical shop/web node.runtime",
			shop:   "critical node alpha node.runtime, critical shop/web node.runtime",
			scoped: "critical cluster node.runtime, critical shop/web node.runtime",
		},
		"failing source": {
			changes: []state.Change{state.Set("apps", state.Source{Name: "apps", Trouble: &state.Reason{ID: "source.fetch"}})},
			all:     "error source apps source.fetch", shop: "warning source apps source.fetch",
		},
		"waiting source": {
			changes: []state.Change{state.Set("apps", state.Source{Name: "apps", Waiting: waiting})},
			all:     "error source apps prune.budget", shop: "error shop prune.budget", scoped: "error shop prune.budget",
		},
		"denied stack that never ran": {
			changes: []state.Change{state.Set("vpn", state.Stack{Name: "vpn", Wanted: state.Wanted{
				Decision: state.DecisionBlocked, Reasons: []state.Reason{{ID: "policy.denied"}},
			}})},
			all: "error vpn policy.denied",
		},
		"stack that is kept because pruning is off": {
			changes: []state.Change{state.Set("wiki", state.Stack{
				Name: "wiki", Source: "apps", Applied: &state.Applied{Release: "r"}, Outcome: state.Outcome{Kind: state.Deployed},
				Wanted: state.Wanted{Release: "r", Decision: state.DecisionAccepted}, Unlisted: true,
			})},
			all: "info wiki prune",
		},
		"notices": {
			notices: []api.Notice{
				{Stack: "wiki", Reason: state.Reason{ID: "backup.failed"}},
				{Reason: state.Reason{ID: "notify.failed"}},
				{Stack: "shop", Service: "web", Reason: state.Reason{ID: "route.unreachable"}, Severity: api.SeverityCritical},
				{Node: "alpha", Reason: state.Reason{ID: "node.disk-low"}},
			},
			all: "critical shop/web route.unreachable, warning node alpha node.disk-low, warning wiki backup.failed, " +
				"warning cluster notify.failed",
			shop:   "critical shop/web route.unreachable, warning node alpha node.disk-low, warning cluster notify.failed",
			scoped: "critical shop/web route.unreachable",
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := newConcernBackend(t, c.changes, c.notices)
			for _, reader := range []struct {
				scope       []string
				stack, want string
			}{{nil, "", c.all}, {nil, "shop", c.shop}, {[]string{"shop"}, "", c.scoped}} {
				st, err := api.NewReader(b, nil, api.Caller{Role: api.RoleViewer, Stacks: reader.scope}).Status(reader.stack)
				var got []string
				for _, concern := range st.Concerns {
					got = append(got, fmt.Sprint(concern.Severity, " ", concern.Subject, " ", concern.Reason))
				}
				if err != nil || strings.Join(got, ", ") != reader.want {
					t.Errorf("scope %q, stack %q: got %q, %v; want %q", reader.scope, reader.stack, got, err, reader.want)
				}
				if text := fmt.Sprint(st.Concerns, st.Conditions, st.Notices); reader.scope != nil &&
					(strings.Contains(text, "wiki") || strings.Contains(text, "beta")) {
					t.Errorf("a scoped token sees %s", text)
				}
			}
		})
	}
}

func TestRestartCountsAsAnUpdate(t *testing.T) {
	b := newConcernBackend(t, []state.Change{state.Set("shop/web", state.Service{Target: "s", Restart: 1})}, nil)
	if st, _ := status.OfStack(b.View(), "shop"); st.Services[0].Updated != 0 {
		t.Error("a task from before the restart counts as updated")
	}
}

func TestCausesFoldOnlyWhatFollows(t *testing.T) {
	down := func(name string, why state.Reason, node string) status.ServiceStatus {
		task := status.TaskStatus{NodeName: node, Report: state.Report{Phase: state.PhaseWaiting, Reason: why}}
		return status.ServiceStatus{
			Name: name, Desired: 1, Health: status.Degraded, Reason: why, Tasks: []status.TaskStatus{task},
		}
	}
	exited, onLostNode := state.Reason{ID: "task.exited"}, state.Reason{ID: catalog.TaskNodeGone}
	awaits := func(code state.CauseCode, task string) state.Reason {
		return state.Reason{ID: "depends_on.failed", Cause: state.Cause{Code: code, Task: task}}
	}
	needs := func(dependency string, svc status.ServiceStatus) status.ServiceStatus {
		svc.DependsOn = []string{dependency}
		return svc
	}
	e := api.Evidence{
		Nodes: []api.NodeInfo{{Node: state.Node{Name: "beta", Gone: &state.Gone{}}}},
		Stacks: []status.StackStatus{
			{Name: "a", Services: []status.ServiceStatus{
				down("cache", exited, "beta"), down("db", exited, "alpha"), down("files", onLostNode, "beta"),
				down("web", awaits(state.CauseOwnStack, "a/db.1.1"), "alpha"),
			}},
			{Name: "b", DependsOn: []string{"c"}, Services: []status.ServiceStatus{down("web", awaits(state.CauseOtherStack, ""), "alpha")}},
			{Name: "c", Services: []status.ServiceStatus{down("db", onLostNode, "beta")}},
			// These were running when the database failed.
			{Name: "d", Services: []status.ServiceStatus{
				needs("api", down("admin", state.Reason{ID: "task.unhealthy"}, "alpha")), needs("db", down("api", exited, "alpha")),
				down("db", exited, "alpha"), needs("db", down("mail", state.Reason{ID: "image.missing"}, "alpha")),
			}},
		},
	}
	var got []string
	for _, c := range api.Causes(api.Concerns(e)) {
		got = append(got, fmt.Sprint(c.Severity, " ", c.Title, c.Affects))
	}
	want := []string{
		"critical node beta is unreachable[a/files b/web c/db]", "critical a/cache is down[]", "critical a/db is down[a/web]",
		"critical d/db is down[d/admin d/api]", "critical d/mail is down[]",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
