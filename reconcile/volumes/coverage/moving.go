package coverage

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps the old backup policy of data that waits for a move. A node gets the password of each repository
// that it backs up to, and the policy in Git was written for the new node.

// waitingServices returns the names of the services that keep their old version until their data has moved. A listed
// stack waits as a whole, including the services that have left Git.
func waitingServices(v *state.View, stack string, rel *state.Release) (names []string) {
	var all []string
	for key, e := range v.Services.Below(stack + "/") {
		name := key[len(stack)+1:]
		if e.Value.Removing || !v.Specs.Has(e.Value.Target) {
			continue
		}
		all = append(all, name)
		next := v.FindSpec(rel.Services[name])
		if next == nil && rel.Stack.Node != "" {
			next = &manifest.Service{Node: rel.Stack.Node}
		}
		if next != nil && e.Value.Target != rel.Services[name] && awaitsMove(v, stack, v.ServiceSpec(e.Value.Target), next) {
			names = append(names, name)
		}
	}
	if len(names) > 0 && rel.Stack.Node != "" {
		return all
	}
	return names
}

// awaitsMove reports whether a service has data on a node that its next version leaves. A host path that no move takes
// along counts only until other data of the stack has arrived.
func awaitsMove(v *state.View, stack string, current, next *manifest.Service) bool {
	isPlacedAlike := current.Node == next.Node && slices.Equal(current.Placement.Constraints, next.Placement.Constraints)
	if isPlacedAlike || IsGlobal(next) && next.Node == "" {
		return false
	}
	var leavesPaths, hasArrived bool
	for _, e := range v.Volumes.All() {
		vol := e.Value
		if vol.Stack != stack && !data.UsesCopy(v, stack, current, vol) {
			continue
		}
		switch {
		case nodes.NewCache(v).MeetsConstraints(next, vol.Node):
			hasArrived = hasArrived || !vol.Orphan && !nodes.NewCache(v).MeetsConstraints(current, vol.Node)
		case !data.UsesCopy(v, stack, current, vol) || data.RoleOf(v, vol) == data.CopyRejected:
		case data.StaysBehind(v, stack, vol) || IsMountedReadOnly(v, vol):
			leavesPaths = true
		default:
			return true
		}
	}
	return leavesPaths && !hasArrived
}

// runningMember returns a waiting service in the version that it runs.
func runningMember(v *state.View, stack *state.Stack, name string) Member {
	svc, _ := v.Services.Get(state.ServiceKey(stack.Name, name))
	rel := v.ReleaseOf(stack, name, svc.Value.Target)
	return Member{Stack: stack, Release: rel, Spec: v.ServiceSpec(svc.Value.Target), IsWaiting: true}
}

// IsMeantFor reports whether a node may have the repository of the service. A restricted worker gets none from a
// version that belongs on another node, such as after a rollback, or when only some replicas have moved. One outside the
// pool gets only those that a service names.
func (m Member) IsMeantFor(v *state.View, id string) bool {
	node := v.Nodes.Ref(id)
	if node != nil && node.Value.OutsidePool && m.Spec.Backup.Default {
		return false
	}
	if node == nil || !node.Value.Restricted || node.Value.Gone != nil {
		return true
	}
	return m.Spec.MayRunOn(node.Value.Name) && (!m.IsWaiting || nodes.NewCache(v).MeetsConstraints(m.Spec, id))
}

// FollowPolicy gives a queued backup the policy that its data has now. The data may have moved meanwhile.
func (c *Index) FollowPolicy(op *volumes.Operation, part *volumes.Part) {
	if op.Kind != volumes.Backup || op.Trigger == volumes.Prune || part.Replica == volumes.ClusterState {
		return
	}
	for _, current := range c.StackCandidates(op.Stack) {
		isSame := current.Service == part.Service && current.Replica == part.Replica && current.Node == part.Node
		if isSame && current.Policy.Repository != part.Policy.Repository {
			*part = current
		}
	}
}

// CheckAccess returns why a part must not give its node its repository, or "". It may have been planned, or its
// snapshot taken, before the data moved to a restricted worker.
func (c *Index) CheckAccess(op *volumes.Operation, part volumes.Part) string {
	node, _ := c.View.Nodes.Get(part.Node)
	isChosenForNode := op.Foreign || op.Trigger == volumes.Prune || len(op.Lost) > 0
	if op.Rollback != nil {
		old, _ := c.View.Releases.Get(op.Rollback.Release)
		isChosenForNode = nodes.NewCache(c.View).MeetsConstraints(c.View.ServiceSpec(old.Value.Services[part.Service]), part.Node)
	}
	isInUse := func(p volumes.Part) bool { return p.Node == part.Node && p.Policy.Repository == part.Policy.Repository }
	if !node.Value.Restricted || isChosenForNode || slices.ContainsFunc(c.StackCandidates(op.Stack), isInUse) {
		return ""
	}
	why := "the restricted worker " + node.Value.Name + " may not use repository " + part.Policy.Repository
	if op.Rollback != nil {
		return why + "; revert the commit and move the data back first"
	}
	return why + " any more; try again"
}
