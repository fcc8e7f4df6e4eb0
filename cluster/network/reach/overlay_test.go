package reach

import (
	"net/netip"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestPublicMeshAddressWaitsForAllNodes(t *testing.T) {
	for oldest, want := range map[int]bool{10: false, 11: true} {
		s := state.New()
		data, err := state.Encode(state.Command{Format: 10, Items: []state.Item{{
			state.Set("n1", state.Node{Name: "n1", Format: 11}),
			state.Set("n2", state.Node{Name: "n2", Format: oldest}),
		}}})
		if err == nil {
			_, err = s.Apply(1, 1, data)
		}
		if err != nil {
			t.Fatal(err)
		}
		if got := publicMeshOf(s.View(), netip.MustParsePrefix("10.210.0.0/19")); got.IsValid() != want {
			t.Errorf("with a node of format %d: got %s", oldest, got)
		}
	}
}
