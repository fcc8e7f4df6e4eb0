package workflow

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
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
	if isPlacedAlike || isGlobal(next) && next.Node == "" {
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
		case data.StaysBehind(v, stack, vol) || isMountedReadOnly(v, vol):
			leavesPaths = true
		default:
			return true
		}
	}
	return leavesPaths && !hasArrived
}

// runningMember returns a waiting service in the version that it runs.
func runningMember(v *state.View, stack *state.Stack, name string) member {
	svc, _ := v.Services.Get(state.ServiceKey(stack.Name, name))
	rel := v.ReleaseOf(stack, name, svc.Value.Target)
	return member{stack: stack, rel: rel, spec: v.ServiceSpec(svc.Value.Target), isWaiting: true}
}

// isMeantFor reports whether a node may have the repository of the service. A restricted worker gets none from a
// version that belongs on another node, such as after a rollback, or when only some replicas have moved. One outside the
// pool gets only those that a service names.
func (m member) isMeantFor(v *state.View, id string) bool {
	node := v.Nodes.Ref(id)
	if node != nil && node.Value.OutsidePool && m.spec.Backup.Default {
		return false
	}
	if node == nil || !node.Value.Restricted || node.Value.Gone != nil {
		return true
	}
	return m.spec.MayRunOn(node.Value.Name) && (!m.isWaiting || nodes.NewCache(v).MeetsConstraints(m.spec, id))
}

// followPolicy gives a queued backup the policy that its data has now. The data may have moved meanwhile.
func (c *coverage) followPolicy(op *Operation, part *Part) {
	if op.Kind != Backup || op.Trigger == Prune || part.Replica == ClusterState {
		return
	}
	for _, current := range c.stackCandidates(op.Stack) {
		isSame := current.Service == part.Service && current.Replica == part.Replica && current.Node == part.Node
		if isSame && current.Policy.Repository != part.Policy.Repository {
			*part = current
		}
	}
}

// checkAccess returns why a part must not give its node its repository, or "". It may have been planned, or its
// snapshot taken, before the data moved to a restricted worker.
func (c *coverage) checkAccess(op *Operation, part Part) string {
	node, _ := c.v.Nodes.Get(part.Node)
	isChosenForNode := op.Foreign || op.Trigger == Prune || len(op.Lost) > 0
	if op.Rollback != nil {
		old, _ := c.v.Releases.Get(op.Rollback.Release)
		isChosenForNode = nodes.NewCache(c.v).MeetsConstraints(c.v.ServiceSpec(old.Value.Services[part.Service]), part.Node)
	}
	isInUse := func(p Part) bool { return p.Node == part.Node && p.Policy.Repository == part.Policy.Repository }
	if !node.Value.Restricted || isChosenForNode || slices.ContainsFunc(c.stackCandidates(op.Stack), isInUse) {
		return ""
	}
	why := "the restricted worker " + node.Value.Name + " may not use repository " + part.Policy.Repository
	if op.Rollback != nil {
		return why + "; revert the commit and move the data back first"
	}
	return why + " any more; try again"
}

// waitingNotices reports the services whose backup policy in Git awaits a move, and that had none before.
func (c *coverage) waitingNotices() (notices []api.Notice) {
	for name := range c.v.Stacks.All() {
		_, rel := applied(c.v, name)
		if !rel.Stack.HasBackups {
			continue
		}
		var unsaved []string
		for _, m := range membersOf(c.v, name) {
			isWanted := c.v.ServiceSpec(rel.Services[m.spec.Name]).Backup != nil
			if m.isWaiting && m.spec.Backup == nil && isWanted && c.writesData(m) {
				unsaved = append(unsaved, m.key())
			}
		}
		if len(unsaved) > 0 {
			message := strings.Join(unsaved, ", ") + " has no backup until its data has moved, " +
				"because the policy in Git is for its new node"
			notices = append(notices, api.Notice{
				Stack: name, Reason: state.Reason{ID: catalog.BackupFailed, Message: message},
				Action: "run the `gitopsctl volume move` that `gitopsctl status " + name + "` prints",
			})
		}
	}
	return notices
}

func (c *coverage) writesData(m member) bool {
	for _, e := range c.v.Volumes.All() {
		if c.mayMigrate(m, e.Value) {
			return true
		}
	}
	return false
}
