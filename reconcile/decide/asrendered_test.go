package decide_test

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// In each case, the first commit deploys on purpose what an earlier release made of the second one.
func TestShimsSpareNewStacks(t *testing.T) {
	content := manifest.Mount{Kind: manifest.MountContent, Source: "d", Target: "/d"}
	for _, c := range []struct {
		name, first, second string
		former              []manifest.FormerMount
	}{
		{"route port", "route=80", "route", nil},
		{"sensitive marks", "env.A=1", "env.A=1 sensitive=A", nil},
		{"placeholder directory", "content=d", "data=d", []manifest.FormerMount{{Container: "web", Mount: content}}},
		{"SOPS boolean", "env.A=False", "env.A=false", []manifest.FormerMount{{Container: "web", Env: "A=False"}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			for _, isNew := range []bool{false, true} {
				w := newSourceWorld(t)
				w.deploysAsRendered("c1", c.first, nil)
				if !isNew {
					w.unmarkShop()
				}
				for _, commit := range []string{"c2", "c3"} { // a shim lasts
					if got := w.deploysAsRendered(commit, c.second, c.former); got != isNew {
						t.Errorf("first deployed by this release: %t; %s is deployed as rendered: %t", isNew, commit, got)
					}
				}
			}
		})
	}
}

// A port that was already written in the files at the upgrade is no default of an earlier release.
func TestUpgradeRemembersWrittenPort(t *testing.T) {
	w := newSourceWorld(t)
	w.deploysAsRendered("c1", "route=80", nil)
	w.unmarkShop()
	w.deploysAsRendered("c1", "route=80", nil)
	if !w.deploysAsRendered("c2", "route", nil) {
		t.Error("the route stays on port 80")
	}
}

// unmarkShop makes the stack shop look as if a release before log format 7 had deployed it.
func (w *world) unmarkShop() {
	stack := w.view().Stacks.Ref("shop").Value
	stack.AsRendered = false
	w.put(state.Set("shop", stack))
}

func newSourceWorld(t *testing.T) *world {
	w := &world{t: t, state: statetest.New(), now: time.Unix(1, 0)}
	w.put(state.Put("fleet", 0, state.Source{Name: "fleet", Yes: true}))
	return w
}

// deploysAsRendered accepts a commit with one service, and reports whether the service was left as it is.
func (w *world) deploysAsRendered(commit, words string, former []manifest.FormerMount) bool {
	in, err := scenario.Intake("fleet", commit, "shop\n  web web:1 "+words)
	if err != nil {
		w.t.Fatal(err)
	}
	in.Bundle.FormerMounts = map[string][]manifest.FormerMount{"shop": former}
	w.propose(accept.Revision(w.view(), in))
	if again := accept.Revision(w.view(), in); !again.Empty() {
		w.t.Errorf("accepting %s again changes %d objects", commit, len(again.Items))
	}
	stack, _ := w.view().Stacks.Get("shop")
	release, _ := w.view().Releases.Get(stack.Value.Wanted.Release)
	return release.Value.Services["web"] == manifest.Hash(&in.Bundle.Stacks[0].Services[0])
}
