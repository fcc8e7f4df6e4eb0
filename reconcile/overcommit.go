package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Overcommitted returns, by node name, a reason for each node whose tasks reserve more than it has. That happens when
// a reservation grows in place, or a node shrinks.
func Overcommitted(v *state.View) map[string]state.Reason {
	reasons := map[string]state.Reason{}
	holders := nodes.Holders(v, func(t *state.Task) *manifest.Service { return v.FindSpec(t.Spec) })
	for _, excess := range nodes.Excesses(v, holders) {
		name := v.NodeName(excess.Node)
		text := "node " + name + " is overcommitted: its tasks reserve "
		if earlier, ok := reasons[name]; ok {
			text = earlier.Message + "; they also reserve "
		}
		reasons[name] = plan.Reasonf(catalog.NodeOvercommitted, "%s%s", text, excess.Amounts)
	}
	return reasons
}
