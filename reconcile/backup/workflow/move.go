package workflow

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
	"github.com/gitopsd/gitopsd/reconcile/volumes/refuse"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// IsTracked reports whether a node has a record for any of a volume's data.
func IsTracked(v *state.View, node string, vol state.Volume) bool {
	for _, e := range v.Volumes.Below(node + "/") {
		if volumes.Overlaps(e.Value, vol) {
			return true
		}
	}
	return false
}

// groupOf returns a volume and all that must be on the same node because a task uses them together.
func groupOf(v *state.View, first state.Volume) []state.Volume {
	return groupBy(v, first, func(vol state.Volume) []string { return coverage.UsersOf(v, vol) })
}

// movingGroupOf is groupOf without the host paths that have a record only because a backup includes them.
func movingGroupOf(v *state.View, first state.Volume) []state.Volume {
	return slices.DeleteFunc(groupOf(v, first), func(vol state.Volume) bool { return vol != first && coverage.IsMountedReadOnly(v, vol) })
}

// groupBy is groupOf with a function that lists the services through which a volume is tied to others.
func groupBy(v *state.View, first state.Volume, tiedBy func(state.Volume) []string) []state.Volume {
	var rest []state.Volume
	users := map[string][]string{}
	for key, e := range v.Volumes.Below(first.Node + "/") {
		users[key] = tiedBy(e.Value)
		if key != volumes.Key(first) {
			rest = append(rest, e.Value)
		}
	}
	group := []state.Volume{first}
	for i := 0; i < len(group); i++ {
		member := group[i]
		isUser := func(service string) bool { return slices.Contains(users[volumes.Key(member)], service) }
		rest = slices.DeleteFunc(rest, func(vol state.Volume) bool {
			otherSlot := vol.Slot != 0 && member.Slot != 0 && vol.Slot != member.Slot
			tied := volumes.Overlaps(vol, member) || (!otherSlot && slices.ContainsFunc(users[volumes.Key(vol)], isUser))
			if tied {
				group = append(group, vol)
			}
			return tied
		})
	}
	return group
}

// PlanMove returns the operation that moves a volume and its group. If to is empty, it picks the node
// with the fewest volumes among those that fit. An error of kind Invalid means that it can never move.
func PlanMove(v *state.View, now plan.Now, key, to string) (volumes.Operation, error) {
	e, ok := v.Volumes.Get(key)
	if !ok {
		return volumes.Operation{}, refuse.NotFound("volume", key)
	}
	if stack := leavingStack(v, e.Value); stack != "" {
		return planRelocation(v, now, stack, e.Value, to)
	}
	op := volumes.Operation{Kind: volumes.Move, Trigger: volumes.Manual, Stack: e.Value.Stack}
	for _, vol := range movingGroupOf(v, e.Value) {
		_, rel := coverage.Applied(v, vol.Stack)
		if !volumes.IsPortable(&rel.Stack, vol) || (vol.Orphan && !vol.Own) {
			why := "gitopsd does not manage " + vol.Name + "; host paths move once their stack is listed or " +
				"constrained for the new node, and driver options never do"
			if coverage.HostPathOf(v, vol) != "" {
				why = cmp.Or(describeListing(v, vol), why)
			}
			return op, refuse.Invalidf("volume %s cannot move: %s", e.Value.Name, why)
		}
		addManaged(v, &op, vol)
	}
	for _, vol := range op.Volumes() {
		if why := describeListing(v, vol); why != "" {
			return op, refuse.Conflictf("volume %s cannot move: %s", e.Value.Name, why)
		}
	}
	return completeMove(v, now, op, e.Value, to)
}

// describeListing says which listing keeps a volume on its node, and how to change that. It returns "" if none does.
func describeListing(v *state.View, vol state.Volume) string {
	node := v.NodeName(vol.Node)
	for _, key := range coverage.UsersOf(v, vol) {
		if spec := coverage.AppliedSpec(v, key); spec != nil && spec.Node == node {
			stack, _, _ := strings.Cut(key, "/")
			return fmt.Sprintf("stack %s is listed for node %s; list it for the new node under nodes: in gitops.yaml, "+
				"push, and run this command again", stack, node)
		}
	}
	return ""
}

// addManaged adds a volume that is no host path to a move.
func addManaged(v *state.View, op *volumes.Operation, vol state.Volume) {
	_, rel := coverage.Applied(v, vol.Stack)
	at := slices.IndexFunc(op.Parts, func(p volumes.Part) bool { return p.DataRoot == rel.Stack.DataRoot && p.Destinations == nil })
	if at < 0 {
		at = len(op.Parts)
		op.Parts = append(op.Parts, volumes.Part{Node: vol.Node, BackupOrigin: state.BackupOrigin{DataRoot: rel.Stack.DataRoot}})
	}
	op.Parts[at].Volumes = append(op.Parts[at].Volumes, vol)
}

// completeMove checks the volumes of a move, and chooses its destination. first is the one that was asked for.
func completeMove(v *state.View, now plan.Now, op volumes.Operation, first state.Volume, to string) (volumes.Operation, error) {
	for _, vol := range op.Volumes() {
		if role := data.RoleOf(v, vol); role == data.CopySplit || role == data.CopyRejected {
			return op, refuse.Invalidf("volume %s cannot move: %s has several copies, and this is not the chosen one; "+
				"see `gitopsctl volume choose`", first.Name, vol.Name)
		}
	}
	op.Needs = neededPaths(v, &op)
	specs := specsOf(v, &op)
	for _, service := range state.Keys(specs) {
		if coverage.IsGlobal(specs[service]) {
			return op, refuse.Invalidf("volume %s cannot move: %s is a global service", first.Name, service)
		}
	}
	why := "there is no other node"
	for _, op.To = range destinations(v, first.Node, to) {
		noteReplaced(v, &op)
		if why = checkDestination(v, &op); why == "" {
			if why = checkStop(v, &op, now); why == "" {
				return op, nil
			}
		}
	}
	return op, refuse.Conflictf("volume %s cannot move: %s", first.Name, why)
}

func destinations(v *state.View, from, to string) (nodes []string) {
	if to != "" {
		return []string{to}
	}
	volumes := map[string]int{}
	for _, e := range v.Volumes.All() {
		volumes[e.Value.Node]++
	}
	for id := range v.Nodes.All() {
		if id != from {
			nodes = append(nodes, id)
		}
	}
	slices.SortStableFunc(nodes, func(a, b string) int { return cmp.Compare(volumes[a], volumes[b]) })
	return nodes
}

// checkDestination returns why the destination cannot take the volumes, or "".
func checkDestination(v *state.View, op *volumes.Operation) string {
	name := volumes.NodeName(v, op.To)
	for _, vol := range op.Volumes() {
		if vol.Node == op.To {
			return vol.Name + " is on " + name + " already"
		}
		if arrived := op.Arrived(vol); IsTracked(v, op.To, arrived) {
			if users := coverage.UsersOf(v, arrived); len(users) > 0 && (vol.Kind == manifest.MountBind || isOfOtherStack(v, arrived)) {
				return name + " has its own " + arrived.Name + ", which " + state.ListSome(users) + " uses; choose another node"
			}
			verb := "rm"
			if vol.Kind == manifest.MountBind {
				verb = "forget"
			}
			return name + " already has " + arrived.Name + "; if you do not need that copy, run `gitopsctl volume " + verb +
				" " + volumes.Key(arrived) + "` first"
		}
	}
	if node, _ := v.Nodes.Get(op.To); !volumes.IsReachable(v, op.To) || node.Value.Availability != state.Active {
		return name + " is unreachable or accepts no tasks"
	}
	specs := specsOf(v, op)
	for _, service := range state.Keys(specs) {
		if !nodes.IsNodeAllowed(v, service, op.To) {
			return "the policy source does not let " + service + " use " + name
		}
		if why := nodes.CheckConstraints(v, specs[service], op.To); why != "" && !coverage.IsGlobal(specs[service]) {
			return service + ": " + why
		}
	}
	return ""
}

// isOfOtherStack reports whether the record at a volume's key belongs to another stack than the volume.
func isOfOtherStack(v *state.View, vol state.Volume) bool {
	e := v.Volumes.Ref(volumes.Key(vol))
	return e != nil && e.Value.Stack != vol.Stack
}

func reassignVolumes(v *state.View, op *volumes.Operation) (item state.Item) {
	for _, vol := range op.Volumes() {
		e, _ := v.Volumes.Get(volumes.Key(vol))
		arrived := op.Arrived(e.Value)
		item = append(item, state.Delete[state.Volume](volumes.Key(vol), e.Version), state.Put(volumes.Key(arrived), 0, arrived))
	}
	item = append(item, markSuperseded(v, op)...)
	return append(item, volumes.AdmitCopies(v, op.Volumes(), op.To)...)
}

// commitMove returns the changes that make the copy authoritative, or why it must not be.
func commitMove(v *state.View, op *volumes.Operation) (state.Item, string) {
	moved := op.Volumes()
	isLeftBehind := func(vol state.Volume) bool {
		return !slices.ContainsFunc(moved, func(m state.Volume) bool { return volumes.Key(m) == volumes.Key(vol) })
	}
	group := movingGroupOf(v, moved[0])
	hasChanged := false
	if op.Release != "" {
		stack, _ := coverage.Applied(v, op.Stack)
		group = leavingVolumes(v, op.Stack, moved[0].Node)
		hasChanged = stack.Applied == nil || stack.Applied.Release != op.Release
	}
	if len(RunningTasks(v, op)) > 0 || hasChanged || slices.ContainsFunc(group, isLeftBehind) {
		return nil, "the services that use the volume changed during the move; try again"
	}
	if why := checkDestination(v, op); why != "" {
		return nil, why
	}
	var arrived volumes.Group
	for _, vol := range moved {
		arrived = append(arrived, op.Arrived(vol))
	}
	item, seen := append(reassignVolumes(v, op), expectData(v, arrived)...), map[string]bool{}
	for _, vol := range moved {
		_, tasks := volumes.Users(v, volumes.Key(vol))
		for _, id := range tasks {
			// A new restart policy would start a completed task again, on the old node.
			if e, _ := v.Tasks.Get(id); !seen[id] && op.TakesAlong(vol, e.Value.Key()) && !v.ServiceSpec(e.Value.Spec).Job() {
				e.Value.Desired = state.DesiredStop
				e.Value.StopWhy = state.Reason{ID: catalog.VolumeHeld, Message: "its volume moved to " + volumes.NodeName(v, op.To)}
				item, seen[id] = append(item, state.Put(id, e.Version, e.Value)), true
			}
		}
	}
	return item, ""
}

// emptyVolumeHint says how to continue after a failed move of a volume that no task has filled. If its directory was
// never created, no move can succeed.
func emptyVolumeHint(v *state.View, op *volumes.Operation) string {
	if op.Kind != volumes.Move {
		return ""
	}
	for _, vol := range volumes.Group(op.Volumes()).Outermost() {
		_, hasData := identity.Get(v, vol)
		if _, tasks := volumes.Users(v, volumes.Key(vol)); !hasData && len(tasks) == 0 {
			return "; " + volumes.NodeName(v, vol.Node) + " has reported no data in " + vol.Name +
				", and if it has none, run `gitopsctl volume forget " + manifest.ShellWord(volumes.Key(vol)) + " --force` instead"
		}
	}
	return ""
}
