package reconcile_test

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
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
			for _, format := range []int{state.CausesFormat - 1, state.Format} {
				w := newSourceWorld(t, format)
				w.deploysAsRendered("c1", c.first, nil)
				w.format = state.Format
				w.put(state.Put("n1", 0, state.Node{Name: "n1"}))
				for _, commit := range []string{"c2", "c3"} { // a shim lasts
					if got, isNew := w.deploysAsRendered(commit, c.second, c.former), format == state.Format; got != isNew {
						t.Errorf("first deployed in format %d: %s is deployed as rendered: %t", format, commit, got)
					}
				}
			}
		})
	}
}

// A port that was already written in the files at the upgrade is no default of an earlier release.
func TestUpgradeRemembersWrittenPort(t *testing.T) {
	w := newSourceWorld(t, state.CausesFormat-1)
	w.deploysAsRendered("c1", "route=80", nil)
	w.format = state.Format
	w.put(state.Put("n1", 0, state.Node{Name: "n1"}))
	w.deploysAsRendered("c1", "route=80", nil)
	if !w.deploysAsRendered("c2", "route", nil) {
		t.Error("the route stays on port 80")
	}
}

func newSourceWorld(t *testing.T, format int) *world {
	w := &world{t: t, state: state.New(), now: time.Unix(1, 0), format: format}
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
