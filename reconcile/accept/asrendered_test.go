package accept_test

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/fixtures/kit/world"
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
				deploysAsRendered(w, "c1", c.first, nil)
				if !isNew {
					unmarkShop(w)
				}
				for _, commit := range []string{"c2", "c3"} { // a shim lasts
					if got := deploysAsRendered(w, commit, c.second, c.former); got != isNew {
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
	deploysAsRendered(w, "c1", "route=80", nil)
	unmarkShop(w)
	deploysAsRendered(w, "c1", "route=80", nil)
	if !deploysAsRendered(w, "c2", "route", nil) {
		t.Error("the route stays on port 80")
	}
}

// unmarkShop makes the stack shop look as if a release before log format 7 had deployed it.
func unmarkShop(w *world.World) {
	stack := w.View().Stacks.Ref("shop").Value
	stack.AsRendered = false
	w.Put(state.Set("shop", stack))
}

func newSourceWorld(t *testing.T) *world.World {
	w := world.New(t)
	w.Now = time.Unix(1, 0)
	w.Put(state.Put("fleet", 0, state.Source{Name: "fleet", Yes: true}))
	return w
}

// deploysAsRendered accepts a commit with one service, and reports whether the service was left as it is.
func deploysAsRendered(w *world.World, commit, words string, former []manifest.FormerMount) bool {
	in, err := scenario.Intake("fleet", commit, "shop\n  web web:1 "+words)
	if err != nil {
		w.T.Fatal(err)
	}
	in.Bundle.FormerMounts = map[string][]manifest.FormerMount{"shop": former}
	w.Propose(accept.Revision(w.View(), in))
	if again := accept.Revision(w.View(), in); !again.Empty() {
		w.T.Errorf("accepting %s again changes %d objects", commit, len(again.Items))
	}
	stack, _ := w.View().Stacks.Get("shop")
	release, _ := w.View().Releases.Get(stack.Value.Wanted.Release)
	return release.Value.Services["web"] == manifest.Hash(&in.Bundle.Stacks[0].Services[0])
}
