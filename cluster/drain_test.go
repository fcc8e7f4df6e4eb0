package cluster

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// The API imports no decisions, so the node must supply what a drain stops.
func TestDrainNamesWhatItStops(t *testing.T) {
	t.Parallel()
	r := startShop(t, bans(), "  db db:1 monitor=1ms", setup{})
	client := r.client()
	node := r.View().Nodes.Keys()[0]

	planned := r.DrainImpact(r.View(), node)
	if !strings.Contains(strings.Join(planned, " "), "shop/db") {
		t.Errorf("the plan is %q", planned)
	}
	result, err := client.Operate(t.Context(), api.Operation{Kind: api.OpNodeDrain, ID: "drain", Node: node})
	if err != nil || !strings.Contains(result.Message, "shop/db") {
		t.Errorf("the result is %q: %v", result.Message, err)
	}
}
