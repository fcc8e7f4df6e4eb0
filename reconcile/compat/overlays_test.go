package compat

import (
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestOverlayIsStoredOnceItMatters(t *testing.T) {
	for name, c := range map[string]struct {
		node string
		want bool
	}{
		"nothing is listed": {"", false},
		"a listed stack":    {"nas", true},
	} {
		b := &manifest.Bundle{Stacks: []manifest.Stack{
			{Name: "mesh", Networks: []manifest.Network{{Name: "mesh", Overlay: true}}}, {Name: "web", Node: c.node},
		}}
		mesh := &AdaptBundle(statetest.New().View(), b).Stacks[0]
		if mesh.Networks[0].Overlay != c.want {
			t.Errorf("%s: overlay is %v, want %v", name, mesh.Networks[0].Overlay, c.want)
		}
		if !b.Stacks[0].Networks[0].Overlay {
			t.Errorf("%s: the bundle was modified", name)
		}
	}
}
