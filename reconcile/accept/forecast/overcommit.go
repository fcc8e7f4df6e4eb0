package forecast

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// warnOfOvercommit warns about each step that reserves more of an overcommitted resource, or replaces a task that
// reserves some.
func (d *DryRun) warnOfOvercommit(steps []plan.Step, before, after *state.View) {
	nextSpec := func(stack, service string) *manifest.Service {
		if e := after.Stacks.Ref(stack); e == nil || e.Value.Removing {
			return nil
		}
		return after.FindSpec(lookup.Applied(after, stack).Services[service])
	}
	holders := nodes.Holders(before, func(t *state.Task) *manifest.Service {
		if d.Gone[t.ID] {
			return nil
		}
		return nextSpec(t.Stack, t.Service)
	})
	for _, s := range steps {
		key, spec := state.ServiceKey(s.Stack, s.Service), nextSpec(s.Stack, s.Service)
		for _, p := range d.Places[key] {
			if p.Node != "" && spec != nil {
				holders[state.SlotKey(key, p.Slot)] = nodes.Holder{Node: p.Node, Spec: spec}
			}
		}
	}
	for _, excess := range nodes.Excesses(after, holders) {
		for i := range steps {
			s := &steps[i]
			key := state.ServiceKey(s.Stack, s.Service)
			was, next := before.FindSpec(lookup.Service(before, key).Target), nextSpec(s.Stack, s.Service)
			if was == nil || next == nil || !s.Changes() {
				continue
			}
			isThere := slices.ContainsFunc(deployment.TasksOf(before, key), func(t rollout.Task) bool {
				return holders[state.SlotKey(key, t.Slot)].Node == excess.Node
			})
			amount := nodes.Reserved(next)[excess.Resource]
			isRaised := amount > nodes.Reserved(was)[excess.Resource]
			isHarmless := excess.IsCPU() && after.Nodes.Len() == 1 && next.ContainerFiles != "" // it starts anyway
			isInvolved := isRaised || amount > 0 && s.Action == plan.ActReplace && !isHarmless
			if isThere && isInvolved {
				s.Warnings = append(s.Warnings, plan.Reasonf(catalog.NodeOvercommitted,
					"%s overcommits node %s: its tasks reserve %s", key, after.NodeName(excess.Node), excess.Amounts))
			}
		}
	}
}
