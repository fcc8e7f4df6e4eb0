package admission

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// NodeRules replicates images.yaml and runtime.yaml under the empty name, because only the leader loads the policy
// source and every node enforces them.
const NodeRules state.Records[policy.NodeRules] = "node-rules"

func init() { state.Declare(NodeRules) }

// publishNodeRules keeps [NodeRules] equal to the active policy.
func (p *Pipeline) publishNodeRules(ctx context.Context) error {
	v, engine := p.View(), p.engine.Load()
	if engine == nil {
		return nil
	}
	rules := engine.NodeRules()
	stored, exists := v.Records.Get(NodeRules.Key(""))
	var change state.Change
	switch {
	case rules.IsZero() && exists:
		change = NodeRules.Delete("", stored.Version)
	case rules.IsZero(), NodeRules.Has(v, "", rules):
		return nil
	default:
		change = NodeRules.Set("", rules)
	}
	return control.ProposeAll(ctx, p.Leader, "leader", []state.Item{{change}})
}
