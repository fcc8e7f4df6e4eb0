package admission

import (
	"cmp"
	"context"
	"reflect"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Grants replicates [policy.Engine.Grants] by stack, because only the leader loads the policy source. A record also
// remembers the source that the stack's exemptions were granted to, for as long as one of them names no source.
const Grants state.Records[policy.Grant] = "policy-grant"

func init() { state.Declare(Grants) }

// publishGrants keeps [Grants] equal to the active policy.
func (p *Pipeline) publishGrants(ctx context.Context) error {
	v, engine := p.View(), p.engine.Load()
	if engine == nil {
		return nil
	}
	if engine != p.grantsOf {
		p.grants, p.grantsOf = engine.Grants(), engine
	}
	var items []state.Item
	for _, stack := range state.Keys(p.grants) {
		grant := p.grants[stack]
		if grant.FollowsOwner {
			grant.Grantee = granteeOf(v, stack)
		}
		if stored, exists := Grants.Get(v, stack); !exists || !reflect.DeepEqual(stored.Value, grant) {
			items = append(items, state.Item{Grants.Set(stack, grant)})
		}
	}
	for stack, e := range Grants.All(v) {
		if _, isNamed := p.grants[stack]; !isNamed {
			items = append(items, state.Item{Grants.Delete(stack, e.Version)})
		}
	}
	return control.ProposeAll(ctx, p.Leader, "leader", items)
}

// granteeOf returns the first source that has had a stack since it got an exemption, or "".
func granteeOf(v *state.View, stack string) string {
	stored, _ := Grants.Get(v, stack)
	return cmp.Or(stored.Value.Grantee, team.ScopeOfStack(v, stack).Source)
}

// CheckNodeMount evaluates a host path on this node. It allows all until every node can read [Grants].
func (rv *Reviewer) CheckNodeMount(m policy.NodeMount) error {
	v := rv.View()
	grant, exists := Grants.Get(v, m.Stack.Name)
	if !exists {
		grant, exists = Grants.Get(v, "")
	}
	if !exists || rv.cfg.Policy == nil {
		return nil
	}
	return rv.cfg.Policy.CheckMount(context.Background(), m, grant.Value)
}
