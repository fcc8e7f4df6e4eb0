package compat

import (
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestOverlayIsStoredOnceItMatters(t *testing.T) {
	for name, c := range map[string]struct {
		node   string
		format int
		want   bool
	}{
		"nothing is listed": {"", state.MachinesFormat, false},
		"an older node":     {"nas", state.MachinesFormat - 1, false},
		"a listed stack":    {"nas", state.MachinesFormat, true},
	} {
		b := &manifest.Bundle{Stacks: []manifest.Stack{
			{Name: "mesh", Networks: []manifest.Network{{Name: "mesh", Overlay: true}}}, {Name: "web", Node: c.node},
		}}
		mesh := &AdaptBundle(statetest.New().View(), b, c.format).Stacks[0]
		if _, key := UnsupportedKey(mesh, c.format); key != "" || mesh.Networks[0].Overlay != c.want {
			t.Errorf("%s: overlay is %v, want %v; unsupported key %q", name, mesh.Networks[0].Overlay, c.want, key)
		}
		if !b.Stacks[0].Networks[0].Overlay {
			t.Errorf("%s: the bundle was modified", name)
		}
	}
}
