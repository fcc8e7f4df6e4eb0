package decide_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// netStack describes a stack with one service on one network.
type netStack struct {
	name, node, network, subnet, fixed string
	isExternal, isRouted               bool
	port                               uint16
}

func (n netStack) render(image string) manifest.Stack {
	s := world.OneService(n.name, 1)
	s.Networks = []manifest.Network{{Name: n.network, Key: n.network, Subnet: n.subnet, External: n.isExternal}}
	web := &s.Services[0]
	web.Containers[0].Image = n.name + ":" + image
	web.Networks = []manifest.Attachment{{Network: n.network, IPv4: n.fixed}}
	if n.isRouted {
		web.Routes = []manifest.Route{{Host: n.name + ".test", Port: 80}}
	}
	if n.port != 0 {
		web.Ports = []manifest.Port{{Published: n.port, Target: 80}}
	}
	s.ListFor(n.node)
	return s
}

// deployNetStacks commits the stacks, and returns the status of each as text.
func deployNetStacks(w *world.World, image string, stacks []netStack) map[string]string {
	b := &manifest.Bundle{Source: "fleet", Revision: manifest.Revision{Ref: "main", Commit: fmt.Sprint("c", w.Entry)}}
	for _, s := range stacks {
		b.Stacks = append(b.Stacks, s.render(image))
		b.Found = append(b.Found, manifest.FoundStack{Name: s.name, Dir: s.name})
	}
	w.Propose(accept.Revision(w.View(), accept.Intake{Source: "fleet", Bundle: b}))
	w.Settle(false)
	if strings.Contains(w.Out.String(), "BUG") {
		w.T.Fatal(w.Out.String())
	}
	out := map[string]string{}
	for _, st := range status.All(w.View()) {
		out[st.Name] = fmt.Sprint(st.Outcome.Reason, st.Reasons)
		if st.Ready && st.Outcome.Kind == state.Deployed {
			out[st.Name] = "deployed"
		}
	}
	return out
}

// Each case adds its stacks one commit at a time. Only the last may be refused, and the others must stay updatable.
func TestMachinesRepeatNetworksAndPorts(t *testing.T) {
	const subnet, fixed = "172.30.0.0/24", "172.30.0.53"
	first := netStack{name: "a", node: "n1", network: "lan", subnet: subnet, fixed: fixed}
	repeat := netStack{name: "b", node: "n2", network: "lan", subnet: subnet, fixed: fixed}
	unlisted := netStack{name: "c", network: "lan", isExternal: true}
	routed := netStack{name: "r", node: "n1", network: "front", subnet: subnet, isRouted: true}
	proxy1 := netStack{name: "p1", node: "n1", network: "edge", port: 443}
	proxy2 := netStack{name: "p2", node: "n2", network: "edge2", port: 80}
	for name, c := range map[string]struct {
		stacks []netStack
		last   string
	}{
		"fixed address": {[]netStack{first, repeat}, "deployed"},
		"other subnet":  {[]netStack{first, {name: "b", node: "n2", network: "lan", subnet: "172.31.0.0/24", fixed: "172.31.0.2"}}, "deployed"},
		"external follows its machine": {[]netStack{
			first, {name: "b", node: "n2", network: "lan", subnet: "172.31.0.0/24"},
			{name: "c", node: "n2", network: "lan", isExternal: true, fixed: "172.31.0.9"},
			{name: "d", node: "n1", network: "lan", isExternal: true, fixed: "172.30.0.9"},
		}, "deployed"},
		"same machine":             {[]netStack{first, {name: "b", node: "n1", network: "lan", isExternal: true, fixed: fixed}}, "in use by a/web"},
		"unlisted without repeats": {[]netStack{first, {name: "b", node: "n2", network: "lan", subnet: subnet}, unlisted}, "deployed"},
		"unlisted newcomer":        {[]netStack{first, repeat, unlisted}, "cannot span nodes"},
		"repeat beside unlisted":   {[]netStack{first, unlisted, repeat}, "in use by a/web"},
		"repeat of a routed task":  {[]netStack{routed, repeat}, "the route of r/web"},
		"route to a repeat":        {[]netStack{repeat, routed}, "the route of r/web"},
		"route beside a proxy":     {[]netStack{proxy1, routed}, "deployed"},
		"route without a node":     {[]netStack{proxy1, proxy2, routed}, "has no node to serve it"},
		"proxy on the last node":   {[]netStack{routed, proxy1, proxy2}, "serves the routes of stack r"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 2, 19)
			for i := range c.stacks {
				deployNetStacks(w, "1", c.stacks[:i+1])
			}
			got := deployNetStacks(w, "2", c.stacks)
			for i, s := range c.stacks {
				want := "deployed"
				if i == len(c.stacks)-1 {
					want = c.last
				}
				if !strings.Contains(got[s.name], want) || want == "deployed" && got[s.name] != want {
					t.Errorf("%s: got %s, want %s", s.name, got[s.name], want)
				}
			}
		})
	}
}

func TestIngressSkipsNodesWithListedProxies(t *testing.T) {
	w := newWorld(t, 2, 19)
	stacks := []netStack{{name: "proxy", node: "n1", network: "a", port: 80}, {name: "shop", network: "b", isRouted: true}}
	deployNetStacks(w, "1", stacks[:1])
	if got := routes.SkippedNodes(w.View()); len(got) > 0 {
		t.Errorf("without routes: %v", got)
	}
	deployNetStacks(w, "1", stacks)
	if got := fmt.Sprint(routes.SkippedNodes(w.View())); got != "map[n1:proxy]" {
		t.Errorf("got %s", got)
	}
}
