package api

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func waitingStack(name, node string) status.StackStatus {
	return status.StackStatus{
		Name: name, Node: node, AbsentNode: node, Sync: status.OutOfSync, Health: status.Missing,
		Reasons: []state.Reason{{ID: catalog.StackNodeAbsent, Message: "waits for node " + node}},
	}
}

func TestAbsentNodeIsReportedOnce(t *testing.T) {
	nodes := make([]NodeInfo, 2)
	nodes[0].Name = "nas"
	nodes[1].Name = "pi"
	nodes[1].Gone = &state.Gone{}
	st := Status{Stacks: []status.StackStatus{
		waitingStack("blog", "vps"), waitingStack("dns", "pi"), waitingStack("wiki", "vps"), {Name: "media", Node: "nas", Ready: true},
	}}
	st.Concerns = Concerns(Evidence{Stacks: st.Stacks, Nodes: nodes})
	describe := func(st Status) string {
		var out []string
		for _, c := range Causes(st.Concerns) {
			out = append(out, fmt.Sprint(c.Subject, " ", c.Reason, " ", c.Affects))
		}
		return fmt.Sprint(len(st.Stacks), " stacks: ", strings.Join(out, "; "))
	}
	if got, want := describe(st), "4 stacks: node pi node.gone [dns]; node vps node.not-joined [blog wiki]"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	for node, want := range map[string]string{"nas": "1 stacks: ", "vps": "2 stacks: node vps node.not-joined [blog wiki]"} {
		if got := describe(st.OnNode(node)); got != want {
			t.Errorf("on %s: got %q, want %q", node, got, want)
		}
	}
}

func TestPlanShowsMachines(t *testing.T) {
	web := manifest.Service{Name: "web", Containers: make([]manifest.Container, 1), Routes: []manifest.Route{{Host: "blog.test"}}}
	b := &manifest.Bundle{Source: "home", Stacks: []manifest.Stack{
		{Name: "blog", Node: "vps", Services: []manifest.Service{web}},
		{Name: "logs", Networks: []manifest.Network{{Name: "mesh", Overlay: true}}},
		{Name: "media", Node: "nas"},
	}}
	b.Found = []manifest.FoundStack{{Name: "broken", Dir: "broken", Node: "vps"}}
	b.Problems = []manifest.Problem{{Severity: manifest.Error, Stack: "broken"}}
	var steps []plan.Step
	for _, stack := range []string{"blog", "logs", "media"} {
		steps = append(steps, plan.Step{Action: plan.ActCreate, Stack: stack})
	}
	p := PreviewOf(statetest.New().View(), b, steps)
	for i, want := range []string{"Overlay networks stay cluster-wide: mesh.", "Routes stay cluster-wide: blog.test.", ": logs."} {
		if len(p.Machines) != 3 || !strings.HasSuffix(p.Machines[i], want) {
			t.Fatalf("notes are %q, want %q", p.Machines, want)
		}
	}
	nas := p.OnNode("nas")
	if len(nas.Steps) != 2 || nas.Steps[0].NodeName != "" || nas.Steps[1].NodeName != "nas" || nas.Summary.Create != 2 {
		t.Errorf("the plan of nas is %+v", nas)
	}
	if nas.Denied() || !p.OnNode("vps").Denied() {
		t.Error("the broken stack does not deny exactly the plan of its own node")
	}
}
