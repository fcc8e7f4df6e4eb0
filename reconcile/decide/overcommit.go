package decide

import (
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Overcommit describes a node whose tasks reserve more than it has.
type Overcommit struct {
	state.Reason
	IsOnlyCPU bool // which slows tasks at worst
}

// Overcommitted returns those by node name. They arise when a reservation grows in place, a node shrinks, or a service
// has no other node.
func Overcommitted(v *state.View) map[string]Overcommit {
	all := map[string]Overcommit{}
	holders := nodes.Holders(v, func(t *state.Task) *manifest.Service { return v.FindSpec(t.Spec) })
	for _, excess := range nodes.Excesses(v, holders) {
		name := v.NodeName(excess.Node)
		text := "node " + name + " is overcommitted: its tasks reserve "
		earlier, isSecond := all[name]
		if isSecond {
			text = earlier.Message + "; they also reserve "
		}
		all[name] = Overcommit{plan.Reasonf(catalog.NodeOvercommitted, "%s%s", text, excess.Amounts), excess.IsCPU() && !isSecond}
	}
	return all
}

// mayOvercommit is [schedule.Ask.MayOvercommit] for a slot. Compose starts a service whatever it reserves. Previews and
// the replicas that autoscaling adds are optional, and a service must not return beside one that has preempted it.
func (s *serviceRun) mayOvercommit(spec *manifest.Service, slot int) bool {
	_, isPreview := state.ParentSource(s.next.Source)
	isCompose := spec.ContainerFiles != ""
	if !isCompose || isPreview || spec.Autoscale != nil && slot > max(1, spec.Autoscale.Min) {
		return false
	}
	for _, e := range s.v.Services.All() {
		if other := s.v.ServiceSpec(e.Value.Target).Placement; other.Preempt && other.Priority > spec.Placement.Priority {
			return false
		}
	}
	return true
}
