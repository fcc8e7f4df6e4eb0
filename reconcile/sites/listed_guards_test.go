package sites_test

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// listed returns a stack that is listed for a node, or for none. Its services are on the network front.
func listed(node string, services ...string) string {
	return "listed=" + node + " | " + strings.Join(services, " net=front@front; ") + " net=front@front"
}

const (
	repeatedApp = "web on-80:1 env.HOST=app.test env.DB_HOST=db"
	repeatedDB  = "db db:1"
)

// repeatedStacks returns the same proxy, application and database for each node.
func repeatedStacks(nodes ...string) stackEdits {
	all := stackEdits{}
	for _, node := range nodes {
		all["edge-"+node] = listed(node, "proxy traefik:3")
		all["app-"+node] = listed(node, repeatedApp+" port=8080:80")
		all["db-"+node] = listed(node, repeatedDB)
	}
	return all
}

// warningsOf returns the warnings of the plan for some edits, which it then forgets.
func (m *machineSite) warningsOf(edits stackEdits) string {
	m.T.Helper()
	before := maps.Clone(m.stacks)
	p, err := decide.Forecast(m.View(), m.edit(edits), m.Time())
	if m.stacks = before; err != nil {
		m.T.Fatal(err)
	}
	var all []string
	for _, step := range p.Steps {
		for _, why := range step.Warnings {
			if why.ID == "plan.loss" {
				all = append(all, why.Message)
			}
		}
	}
	return strings.Join(all, "\n")
}

// holds returns the stacks that wait for an approval, with the reasons.
func (m *machineSite) holds() (all []string) {
	for name, e := range m.View().Stacks.All() {
		for _, why := range e.Value.Wanted.Reasons {
			all = append(all, name+" "+why.ID)
		}
	}
	return all
}

func TestMachinesRepeatEverything(t *testing.T) {
	m := newMachineSite(t, repeatedStacks("n1"))
	if got := m.warningsOf(repeatedStacks("n2", "n3")); got != "" {
		t.Errorf("the plan warns:\n%s", got)
	}
	m.push(repeatedStacks("n2", "n3"), 10*time.Second)
	if holds := m.holds(); len(holds) > 0 {
		t.Fatalf("held: %v", holds)
	}
	m.requireFailures("")
	m.requireSites(
		"app.test of app-n1 at edge-n1/proxy", "app.test of app-n1 at its task",
		"app.test of app-n2 at edge-n2/proxy", "app.test of app-n2 at its task",
		"app.test of app-n3 at edge-n3/proxy", "app.test of app-n3 at its task")
}

func TestGuardsOfClientsLookAtOneMachine(t *testing.T) {
	const moved = "listed=n2 | web on-80:1 external-net=typo"
	for name, c := range map[string]struct {
		site, edits stackEdits
		want        string
	}{
		"a port on its machine":   {nil, stackEdits{"new": listed("n2", "other on-80:1 port=8080:80")}, "new port.takeover"},
		"a port on another":       {nil, stackEdits{"new": listed("n3", "other on-80:1 port=8080:80")}, ""},
		"a port everywhere":       {nil, stackEdits{"new": listed("", "other on-80:1 port=8080:80")}, "new port.takeover"},
		"a move to a taken port":  {nil, stackEdits{"app-n1": listed("n2", repeatedApp+" port=8080:80")}, "app-n1 port.takeover"},
		"a name on its machine":   {nil, stackEdits{"new": listed("n2", repeatedDB)}, "new name.takeover"},
		"a name on another":       {nil, stackEdits{"new": listed("n3", repeatedDB)}, ""},
		"a move to a taken name":  {nil, stackEdits{"db-n1": listed("n2", repeatedDB)}, "db-n1 name.takeover"},
		"a name that all can see": {nil, stackEdits{"new": listed("", repeatedDB)}, "new name.takeover"},
		"a name of a common caller": {
			stackEdits{"db-n2": "", "tool": listed("", "tool app:1 env.DB_HOST=db")},
			stackEdits{"new": listed("n3", repeatedDB)}, "new name.takeover",
		},
		"a name on an overlay": {
			stackEdits{"a": "listed=n1 | pg db:1 net=mesh@mesh", "b": "listed=n2 | tool app:1 env.DB_HOST=pg net=mesh@mesh"},
			stackEdits{"new": "listed=n3 | pg db:1 net=mesh@mesh"}, "new name.takeover",
		},
		"a network of another machine": {
			stackEdits{"a": "listed=n1 | tool app:1 external-net=typo"}, stackEdits{"app-n2": moved}, "app-n2 network.deserted",
		},
		"a network of its machine": {stackEdits{"a": "listed=n2 | tool app:1 external-net=typo"}, stackEdits{"app-n2": moved}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			stacks := repeatedStacks("n1", "n2")
			maps.Copy(stacks, c.site)
			m := newMachineSite(t, stacks)
			m.push(c.edits, 0)
			if got := strings.Join(m.holds(), ", "); got != c.want {
				t.Errorf("got %q, want %q:\n%s", got, c.want, m.do("status", ""))
			}
		})
	}
}

// Each machine renames its services in one commit, and that fails on n2.
func TestNothingTiesOrOrdersTwoMachines(t *testing.T) {
	for name, words := range map[string]string{
		"a port": "port=9100:80", "an alias": "net=back@back alias=agent", "a host path": "bind=/srv/agent",
		"the host's network": "env.NET=host",
	} {
		for _, image := range []string{"on-80:1", "unheard:1"} {
			t.Run(name+" with "+image, func(t *testing.T) {
				m := newMachineSite(t, stackEdits{
					"a1": listed("n1", "old on-80:1 "+words), "b1": listed("n1", "tool app:1"),
					"a2": listed("n2", "old on-80:1 "+words), "b2": listed("n2", "tool app:1"),
				})
				m.requireFailures("")
				m.push(stackEdits{
					"a1": listed("n1", "new on-80:1 "+words), "b1": listed("n1", "tool app:2", "job done:1 job"),
					"a2": listed("n2", "new "+image+" "+words), "b2": listed("n2", "tool sick:2"),
				}, 0)
				for stack, e := range m.View().Stacks.All() {
					if ties := e.Value.Ties; ties != nil {
						isElsewhere := func(other string) bool { return other[1] != stack[1] }
						if slices.ContainsFunc(slices.Concat(ties.Awaits, ties.Follows, ties.Takes), isElsewhere) {
							t.Errorf("%s has the ties %+v", stack, *ties)
						}
					}
				}
				m.SettleFor(20*time.Second, false)
				m.requireDeployed("a1")
				m.requireDeployed("b1")
			})
		}
	}
}

func TestServiceThatMovesToAnotherMachineServesUntilThen(t *testing.T) {
	m := newMachineSite(t, stackEdits{"a": listed("n1", "web on-80:1"), "other": listed("n3", "tool app:1")})
	m.push(stackEdits{"a": "", "b": listed("n2", "web on-80:1 env.HOST=a.test env.ANSWER=500")}, time.Minute)
	if !m.View().Services.Has("a/web") {
		t.Fatalf("the old service is gone:\n%s", m.do("status", ""))
	}

	m.do("seen n1=gone", "")
	m.push(stackEdits{"b": listed("n2", "web on-80:1 env.HOST=a.test")}, time.Minute)
	m.requireDeployed("b")
}

func TestRouteStillTiesTwoMachines(t *testing.T) {
	m := newMachineSite(t, stackEdits{"a": listed("n1", "web on-80:1 route=80", "tool app:1")})
	in := m.edit(stackEdits{"a": listed("n1", "tool app:1"), "b": listed("n2", "web on-80:1 route=80")})
	in.Bundle.Stacks[1].Services[0].Routes[0].Host = "web.a.test"
	m.Accept(in)
	if ties := m.View().Stacks.Ref("b").Value.Ties; ties == nil || !slices.Equal(ties.Takes, []string{"a"}) {
		t.Errorf("b has the ties %+v", ties)
	}
}

func TestBrokenSiteConcernsOnlyItsMachine(t *testing.T) {
	bump := stackEdits{"db-n1": listed("n1", "db db:2"), "edge-n1": listed("n1", "proxy traefik:3 env.V=2")}
	t.Run("a cause elsewhere", func(t *testing.T) {
		m := newMachineSite(t, repeatedStacks("n1", "n2"))
		m.push(stackEdits{"db-n2": listed("n2", "db db:2 monitor=3s")}, time.Second)
		m.push(bump, time.Second)
		m.SetAnswer("500", "app-n2/web", "edge-n2/proxy")
		m.SettleFor(5*time.Second, false)
		m.requireFailures("db-n2 open")
		m.SettleFor(2*time.Minute, false)
		m.requireFailures("db-n2 Stalled")
	})
	t.Run("its proxy", func(t *testing.T) {
		m := newMachineSite(t, repeatedStacks("n1", "n2"))
		edits := stackEdits{"edge-n2": listed("n2", "proxy traefik:3 env.ANSWER=no-route")}
		maps.Copy(edits, bump)
		m.push(edits, 10*time.Second)
		m.requireFailures("edge-n2 open")
		m.SettleFor(time.Minute, false)
		m.requireFailures("edge-n2 RolledBack")
	})
	t.Run("a backend on an overlay", func(t *testing.T) {
		m := newMachineSite(t, stackEdits{
			"app": listed("n1", repeatedApp+" env.CALLS=api/web env.API=http://web.api"),
			"api": listed("n1", "web on-80:1 env.CALLS=far/web env.API=http://web.far net=mesh@mesh"),
			"far": "listed=n2 | web on-80:1 net=mesh@mesh",
		})
		m.push(stackEdits{"far": "listed=n2 | web on-80:2 env.ANSWER=500 net=mesh@mesh"}, 2*time.Minute)
		m.requireFailures("far RolledBack")
	})
}

func TestListedSiteIsCheckedOnlyThroughAProxyThatSeesIt(t *testing.T) {
	m := newMachineSite(t, stackEdits{"edge": listed("n2", "proxy traefik:3"), "app": listed("n1", repeatedApp)})
	m.requireFailures("")
	m.requireSites("app.test of app at its task")
	m.push(stackEdits{"common": listed("", "proxy traefik:3 node=n3")}, time.Minute)
	m.requireSites("app.test of app at common/proxy", "app.test of app at its task")
}

func TestListingThatHidesASiteFromItsProxyIsUndone(t *testing.T) {
	for stack, site := range map[string]stackEdits{
		"app":  {"edge": listed("n2", "proxy traefik:3"), "app": listed("", repeatedApp+" node=n1")},
		"edge": {"edge": listed("", "proxy traefik:3 node=n2"), "app": listed("n1", repeatedApp)},
	} {
		t.Run(stack, func(t *testing.T) {
			m := newMachineSite(t, site)
			edits := stackEdits{stack: map[string]string{
				"app": listed("n1", repeatedApp+" node=n1"), "edge": listed("n2", "proxy traefik:3 node=n2"),
			}[stack]}
			if got := m.warningsOf(edits); !strings.Contains(got, "closes host app.test") {
				t.Errorf("the plan warns:\n%s", got)
			}
			m.push(edits, time.Minute)
			m.requireFailures(stack + " RolledBack")
			if status := m.do("status", ""); !strings.Contains(status, "listed for n1, and the proxy for another node") {
				t.Errorf("the cause is not named:\n%s", status)
			}

			changes, _ := operate.AcceptAnswers(m.View(), "app")
			m.Put(changes...)
			m.do("retry "+stack, "")
			m.do("again", "")
			m.SettleFor(time.Minute, false)
			m.requireFailures("")
			m.requireSites("app.test of app at its task")
		})
	}
}

func TestNodeThatHasNotJoinedHoldsNoRemovalElsewhere(t *testing.T) {
	m := newMachineSite(t, stackEdits{"tools": listed("", "web on-80:1", "old app:1")})
	m.push(stackEdits{"tools": listed("", "web on-80:1"), "new": listed("n9", "api on-80:1")}, 20*time.Second)
	m.requireDeployed("tools")
	if _, isKept := m.View().Services.Get(state.ServiceKey("tools", "old")); isKept {
		t.Errorf("the service is kept:\n%s", m.do("status", ""))
	}
}

func TestPlanNamesWhatListingChanges(t *testing.T) {
	const client = "tool app:1 env.DB_HOST=db"
	for name, c := range map[string]struct {
		site, edits stackEdits
		want        string
	}{
		"a port": {
			stackEdits{"a": listed("", "web on-80:1 port=80:80")}, stackEdits{"a": listed("n1", "web on-80:1 port=80:80")},
			"a/web closes port 80/tcp on n2, n3 (also on floating addresses), because it is listed for n1",
		},
		"a port of one node": {
			stackEdits{"a": listed("", "web on-80:1 host-port=80:80 node=n1")},
			stackEdits{"a": listed("n1", "web on-80:1 host-port=80:80 node=n1")}, "",
		},
		"a move": {
			stackEdits{"a": listed("n2", "web on-80:1 port=80:80")}, stackEdits{"a": listed("n1", "web on-80:1 port=80:80")},
			"a/web closes port 80/tcp on n2 (also on floating addresses), because it is listed for n1",
		},
		"a connection": {
			stackEdits{"a": listed("", repeatedDB), "b": listed("n2", client), "c": listed("n1", client), "d": listed("", client)},
			stackEdits{"a": listed("n1", repeatedDB)},
			"a/db is listed for n1, and loses its connections on network front with b/tool; b/tool mentions db in its variable DB_HOST",
		},
		"a connection on an overlay": {
			stackEdits{"a": "db db:1 net=mesh@mesh", "b": "listed=n2 | " + client + " net=mesh@mesh"},
			stackEdits{"a": "listed=n1 | db db:1 net=mesh@mesh"}, "",
		},
		"a removal beside a repeat": {
			repeatedStacks("n1", "n2"), stackEdits{"db-n1": ""},
			"the name db of db-n1/db leaves network front, but app-n1/web mentions it in its variable DB_HOST",
		},
		"a port and a host beside a repeat": {
			repeatedStacks("n1", "n2"), stackEdits{"app-n1": listed("n1", "web on-80:1")},
			"app-n1/web closes host app.test\napp-n1/web closes port 8080/tcp",
		},
		"a second machine with a name": {
			stackEdits{"a": listed("n1", repeatedDB), "c": listed("", "tool app:1")}, stackEdits{"b": listed("n2", repeatedDB)},
			"c/tool is not listed for a node, so on network front it sees these names on several machines: db (n1, n2); list its stack",
		},
		"a new unlisted service": {
			stackEdits{"a": listed("n1", repeatedDB), "b": listed("n2", repeatedDB)}, stackEdits{"c": listed("", "tool app:1")},
			"c/tool is not listed for a node, so on network front it sees these names on several machines: db (n1, n2); list its stack",
		},
		"a later bump": {
			stackEdits{"a": listed("n1", repeatedDB), "b": listed("n2", repeatedDB), "c": listed("", "tool app:1")},
			stackEdits{"a": listed("n1", "db db:2"), "c": listed("", "tool app:2")}, "",
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachineSite(t, c.site)
			m.requireFailures("")
			if got := m.warningsOf(c.edits); got != c.want {
				t.Errorf("got\n%s\nwant\n%s", got, c.want)
			}
		})
	}
}
