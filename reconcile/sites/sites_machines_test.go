package sites_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// machineSite is a cluster whose stacks are edited one at a time. Each has the lines of its services, in which the
// variable HOST stands for a Traefik label, and NET=host for the host's network. They may follow the words of the
// stack and a bar. The network mesh is an overlay.
type machineSite struct {
	*world.World
	do      func(line, input string) string
	stacks  map[string]string
	commits int
}

type stackEdits = map[string]string

func newMachineSite(t *testing.T, stacks stackEdits) *machineSite {
	w, run := world.ThreeNodes(t)
	w.Checker = &sites.Checker{}
	m := &machineSite{World: w, do: run, stacks: stackEdits{}}
	m.push(stacks, time.Minute)
	return m
}

// edit applies edits, and returns the revision. An empty one removes its stack.
func (m *machineSite) edit(edits stackEdits) accept.Intake {
	m.T.Helper()
	for name, services := range edits {
		m.stacks[name] = services
	}
	var text string
	for _, name := range state.Keys(m.stacks) {
		if m.stacks[name] != "" {
			words, services, hasWords := strings.Cut(m.stacks[name], " | ")
			if !hasWords {
				words, services = "", words
			}
			text += name + " " + words + "\n  " + strings.ReplaceAll(services, "; ", "\n  ") + "\n"
		}
	}
	m.commits++
	in, err := scenario.Intake("fleet", fmt.Sprint("c", m.commits), text)
	if err != nil {
		m.T.Fatal(err)
	}
	for _, stack := range in.Bundle.Stacks {
		for i := range stack.Networks {
			stack.Networks[i].Overlay = stack.Networks[i].Name == "mesh"
		}
		for i := range stack.Services {
			spec := &stack.Services[i]
			if host := spec.Main().Env["HOST"]; host != "" {
				spec.Main().Labels = map[string]string{
					"traefik.http.routers.web.rule":                      "Host(`" + host + "`)",
					"traefik.http.services.web.loadbalancer.server.port": "80",
				}
			}
			if spec.NetworkMode = spec.Main().Env["NET"]; spec.NetworkMode != "" {
				spec.Networks = nil
			}
		}
	}
	return in
}

func (m *machineSite) push(edits stackEdits, wait time.Duration) {
	m.T.Helper()
	m.From = "fleet"
	m.Last[m.From] = m.edit(edits)
	m.Accept(m.Last[m.From])
	m.SettleFor(wait, false)
}

func (m *machineSite) requireFailures(want string) {
	m.T.Helper()
	if got := m.Failures(); got != want {
		m.T.Fatalf("got %q, want %q:\n%s", got, want, m.do("status", ""))
	}
}

func (m *machineSite) requireDeployed(stack string) {
	m.T.Helper()
	if status, _ := status.OfStack(m.View(), stack); status.Outcome.Kind != state.Deployed {
		m.T.Fatalf("%s is not Deployed: %+v\n%s", stack, status.Outcome, m.do("status", ""))
	}
}

// requireSites compares the sites with their services and proxies.
func (m *machineSite) requireSites(want ...string) {
	m.T.Helper()
	var got []string
	for _, e := range state.Sites.All(m.View()) {
		got = append(got, fmt.Sprintf("%s of %s at %s", e.Value.URL, e.Value.Stack, cmp.Or(e.Value.Proxy, "its task")))
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		m.T.Fatalf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func proxyOn(node, words string) string {
	return "proxy traefik:3 net=front@front node=" + node + " " + words
}

func appOn(node, image, words string) string {
	return "web " + image + " net=front@front node=" + node + " " + words
}

func twoProxies() stackEdits {
	return stackEdits{
		"edge1": proxyOn("n1", ""), "app1": appOn("n1", "on-80:1", "env.HOST=app1.test"),
		"edge2": proxyOn("n2", ""), "app2": appOn("n2", "on-80:1", "env.HOST=app2.test"),
	}
}

func TestSiteIsCheckedThroughTheProxyOnItsNode(t *testing.T) {
	for name, broken := range map[string]string{
		"it serves nothing":     proxyOn("n2", "env.ANSWER=no-route"),
		"it leaves the network": "proxy traefik:3 node=n2 env.ANSWER=504",
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachineSite(t, twoProxies())
			m.requireSites("app1.test of app1 at edge1/proxy", "app1.test of app1 at its task",
				"app2.test of app2 at edge2/proxy", "app2.test of app2 at its task")
			m.push(stackEdits{"edge2": broken}, 2*time.Minute)
			m.requireFailures("edge2 RolledBack")
		})
	}
}

func TestProxyOnAnotherNetworkDoesNotServeItsNode(t *testing.T) {
	m := newMachineSite(t, stackEdits{
		"app": appOn("n1", "on-80:1", "env.HOST=app.test"), "edge1": "proxy traefik:3 node=n1", "edge2": proxyOn("n2", ""),
	})
	m.requireSites("app.test of app at edge2/proxy", "app.test of app at its task")
}

func TestGlobalProxyIsRequestedOnTheNodeOfTheSite(t *testing.T) {
	m := newMachineSite(t, stackEdits{
		"app": appOn("n2", "on-80:1", "env.HOST=app.test"), "edge": "proxy traefik:3 global net=front@front",
	})
	m.Checker.Demand("", m.Now)
	m.Now = m.Now.Add(time.Second)
	requests := m.Checker.Next(m.View(), m.Time(), nil).Requests
	for _, request := range requests {
		if task := m.View().Tasks.Ref(request.Task).Value; task.Node != "n2" {
			t.Errorf("%s on %s gets a request", task.ID, task.Node)
		}
	}
	if len(requests) != 2 {
		t.Errorf("got %v", requests)
	}
}

func TestPortOfSeveralNodesIsCheckedOnEach(t *testing.T) {
	agent := func(node, words string) string { return "web on-80:1 port=9100:80 node=" + node + " " + words }
	m := newMachineSite(t, stackEdits{"a": agent("n1", ""), "b": agent("n2", "env.ANSWER=404"), "c": agent("n3", "")})
	m.requireSites("port 9100 of a at its task", "port 9100 of b at its task", "port 9100 of c at its task")
	m.push(stackEdits{"c": agent("n3", "env.ANSWER=500")}, time.Minute)
	m.requireFailures("c RolledBack")

	// The others keep their own last answers.
	m.push(stackEdits{"a": "", "b": agent("n2", "env.ANSWER=404 env.V=2"), "c": agent("n3", "")}, time.Minute)
	m.requireFailures("")
	m.requireSites("port 9100 of b at its task", "port 9100 of c at its task")
}

func TestNodeThatIsOffHoldsNoUpdateElsewhere(t *testing.T) {
	bump := appOn("n1", "on-80:2", "env.HOST=app1.test")
	bump2 := appOn("n2", "on-80:2", "env.HOST=app2.test")
	const job = "job done:1 job net=front@front node=n1"
	for name, c := range map[string]struct {
		site   stackEdits // differences from twoProxies
		before stackEdits // a commit that has just begun when the node goes off
		edits  stackEdits
	}{
		"its own proxy":     {edits: stackEdits{"app1": bump}},
		"the only proxy":    {site: stackEdits{"edge1": ""}, edits: stackEdits{"app1": bump}},
		"a commit for both": {edits: stackEdits{"app1": bump, "app2": bump2, "edge2": proxyOn("n2", "env.V=2")}},
		"an open deployment": {
			before: stackEdits{"app2": appOn("n2", "sick:2", "env.HOST=app2.test")},
			edits:  stackEdits{"app1": bump},
		},
		"an open deployment on both": {
			site:   stackEdits{"app2": appOn("n2", "on-80:1", "env.HOST=app2.test") + "; db db:1 net=front@front node=n1"},
			before: stackEdits{"app2": appOn("n2", "sick:2", "env.HOST=app2.test") + "; db db:2 net=front@front node=n1"},
			edits:  stackEdits{"app1": bump},
		},
		"a starting service":  {before: stackEdits{"new": appOn("n2", "unheard:1", "")}, edits: stackEdits{"app1": bump}},
		"a new service":       {edits: stackEdits{"app1": bump, "new": appOn("n2", "on-80:1", "env.HOST=new.test")}},
		"a job after updates": {edits: stackEdits{"app1": bump + "; " + job, "app2": bump2}},
		"a job that runs": {
			before: stackEdits{"new": "job sick:1 job net=front@front node=n2"},
			edits:  stackEdits{"app1": bump + " volume=data"},
		},
		"a new site": {site: stackEdits{"edge1": "", "app1": ""}, edits: stackEdits{"app1": bump}},
		"a removal": {
			site:  stackEdits{"app1": bump + "; old on-80:1 net=front@front node=n1"},
			edits: stackEdits{"app1": bump, "app2": bump2},
		},
		"the proxy of its site": {
			site:  stackEdits{"edge2": "", "edge1": "", "app1": proxyOn("n1", "env.CALLS=app2/web")},
			edits: stackEdits{"app1": proxyOn("n1", "env.CALLS=app2/web env.V=2")},
		},
	} {
		for _, lead := range []time.Duration{0, 10 * time.Minute} {
			t.Run(fmt.Sprint(name, " after ", lead), func(t *testing.T) {
				stacks := twoProxies()
				for name, services := range c.site {
					stacks[name] = services
				}
				m := newMachineSite(t, stacks)
				m.requireFailures("")
				m.push(c.before, time.Second)
				m.do("seen n2=gone", "")
				m.SettleFor(lead+time.Second, false)
				m.push(c.edits, 15*time.Second)
				m.requireDeployed("app1")
			})
		}
	}
}

func TestNodeThatIsOffHidesNoFailureElsewhere(t *testing.T) {
	m := newMachineSite(t, twoProxies())
	m.push(stackEdits{"app2": appOn("n2", "sick:2", "env.HOST=app2.test")}, time.Second)
	m.do("seen n2=gone", "")
	m.SettleFor(time.Second, false)
	m.do("advance 1m", "")
	m.push(stackEdits{"edge1": proxyOn("n1", "env.ANSWER=no-route")}, time.Minute)
	if status, _ := status.OfStack(m.View(), "edge1"); status.Outcome.Kind != state.RolledBack {
		t.Errorf("got %+v", status.Outcome)
	}
}

// Its tasks stop at once, but the node counts as gone only after a grace period.
func TestShutdownOfTheProxysNodeUndoesNothing(t *testing.T) {
	stacks := twoProxies()
	stacks["edge1"] = ""
	m := newMachineSite(t, stacks)
	m.push(stackEdits{"app1": appOn("n1", "on-80:2", "env.HOST=app1.test monitor=5s")}, time.Second)
	m.SetAnswer(state.AnswerRefused, "edge2/proxy")
	node, _ := m.View().Nodes.Get("n2")
	node.Value.Unheard = true
	m.Put(state.Put("n2", node.Version, node.Value))
	m.SettleFor(time.Minute, false)
	m.do("seen n2=gone", "")
	m.SettleFor(5*time.Second, false)
	m.requireFailures("")
}

func TestStallNamesAProxyAwayFromTheHostNetwork(t *testing.T) {
	for node, isNamed := range map[string]bool{"n1": true, "n2": false} {
		m := newMachineSite(t, stackEdits{"edge": proxyOn("n2", "env.ANSWER=502")})
		m.push(stackEdits{"sync": "web on-80:1 env.NET=host env.HOST=sync.test node=" + node}, 2*time.Minute)
		m.requireFailures("sync Stalled")
		status := m.do("status", "")
		if strings.Contains(status, "uses the host network of n1, but the proxy runs on n2") != isNamed {
			t.Errorf("on %s:\n%s", node, status)
		}
	}
}
