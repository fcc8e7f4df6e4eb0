package workflow

import (
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
	"github.com/gitopsd/gitopsd/reconcile/volumes/machine"
	"github.com/gitopsd/gitopsd/reconcile/volumes/refuse"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file restores the volumes of a lost node on another one.
//
// The records stay on the lost node, which keeps the services waiting, until the restored data is in
// place. If a dump then fails to load, they go back, so that no service starts empty.

// Recovery is a request to restore the volumes of a lost node.
type Recovery struct {
	volumes.SnapshotSelection
	To    string // ID of the new node; empty selects one that fits
	Force bool   // volumes without a snapshot may start empty
}

// PlanRecovery returns the restore that takes over the selected volumes, and those that must be on the
// same node.
func PlanRecovery(v *state.View, now plan.Now, stack string, in Recovery) (op volumes.Operation, err error) {
	op = volumes.Operation{
		Kind: volumes.Restore, Trigger: volumes.Manual, Stack: stack, Foreign: in.Repository != "", Existing: in.Existing,
	}
	if op.Parts, err = SelectParts(v, stack, in.SnapshotSelection); err != nil {
		return op, err
	}
	if err := checkLost(v, op.Parts); err != nil {
		return op, err
	}
	from, restored := op.Parts[0].Node, op.Volumes()
	var group []state.Volume
	var empty []string
	ownGroup, isLeftOut := recoveryRules(v, stack)
	for _, first := range restored {
		for _, vol := range ownGroup(first) {
			if slices.ContainsFunc(group, func(other state.Volume) bool { return volumes.Key(other) == volumes.Key(vol) }) {
				continue
			}
			isRestored := slices.ContainsFunc(restored, func(r state.Volume) bool { return volumes.ContainsVolume(r, vol) })
			group = append(group, vol)
			if !isRestored && !vol.Unwritten && !isExcluded(v, vol) && !isLeftOut(vol) {
				empty = append(empty, vol.Name)
			}
		}
	}
	if len(empty) > 0 && !in.Force {
		return op, refuse.Conflictf("%s must move too, but no selected snapshot contains that data; restore the whole "+
			"stack, or pass --force to start without it", strings.Join(empty, ", "))
	}
	why := "there is no other node"
	for _, to := range destinations(v, from, in.To) {
		// A host path that is not restored needs no second record on a node that has it.
		op.Lost = slices.DeleteFunc(slices.Clone(group), func(vol state.Volume) bool {
			return vol.Kind == manifest.MountBind && IsTracked(v, to, vol) && !slices.Contains(restored, vol)
		})
		if why = checkTakeover(v, now, op.Lost, to); why == "" {
			for i := range op.Parts {
				op.Parts[i].Node, op.Parts[i].Volumes = to, volumes.OnNode(op.Parts[i].Volumes, to)
			}
			return op, nil
		}
	}
	return op, refuse.Conflictf("the volumes of %s cannot be restored on another node: %s", volumes.NodeName(v, from), why)
}

// recoveryRules returns the volumes that the recovery of a stack takes over with a given one, and whether backups leave
// out a volume by their own rules. Stacks that share data are restored one after the other: each takes only what no
// other one will restore, and a service waits until all its data is back.
func recoveryRules(v *state.View, stack string) (group func(state.Volume) []state.Volume, isLeftOut func(state.Volume) bool) {
	c := coverage.New(v)
	var own, others, candidates []volumes.Part
	for name := range v.Stacks.All() {
		candidates = append(candidates, c.StackCandidates(name)...)
		if name == stack {
			own = slices.DeleteFunc(coverage.WithoutTooLarge(c.PartsOf(name)), func(p volumes.Part) bool {
				return p.IsSeparate() && !c.HasSnapshot(name, p)
			})
		} else {
			parts := coverage.WithoutTooLarge(c.PartsOf(name))
			others = append(others, slices.DeleteFunc(parts, func(p volumes.Part) bool { return !p.NeedsSizes() })...)
		}
	}
	isIn := func(parts []volumes.Part, vol state.Volume) bool {
		return slices.ContainsFunc(parts, func(p volumes.Part) bool { return p.Has(vol) })
	}
	tiedBy := func(vol state.Volume) []string {
		if isIn(others, vol) && !isIn(own, vol) {
			return nil
		}
		return slices.DeleteFunc(coverage.UsersOf(v, vol), func(key string) bool {
			return vol.Kind == manifest.MountBind && !strings.HasPrefix(key, stack+"/")
		})
	}
	group = func(first state.Volume) []state.Volume { return groupBy(v, first, tiedBy) }
	isLeftOut = func(vol state.Volume) bool {
		if vol.Kind != manifest.MountBind { // it would start empty, whereas a missing host path makes its tasks wait
			return false
		}
		isExcluded := !slices.ContainsFunc(c.WritersOf(vol), func(m coverage.Member) bool {
			return m.Spec.Backup == nil || volumes.IsInBackupPolicy(m.Stack.Name, m.Spec, vol)
		})
		return isExcluded || data.IsSystem(vol.Name) || isIn(candidates, vol) && !isIn(own, vol)
	}
	return group, isLeftOut
}

// needsDataOn reports whether a service uses a volume on a node besides the given ones.
func needsDataOn(v *state.View, service, node string, besides volumes.Group) bool {
	stack, name, _ := strings.Cut(service, "/")
	_, rel := coverage.Applied(v, stack)
	slot := 1
	if at := slices.IndexFunc(besides, func(vol state.Volume) bool { return vol.Slot > 0 }); at >= 0 {
		slot = besides[at].Slot
	}
	task := state.Task{Stack: stack, Service: name, Slot: slot}
	for _, e := range v.Volumes.Below(node + "/") {
		if !besides.Overlaps(volumes.Group{e.Value}) && volumes.MountsVolume(task, v.ServiceSpec(rel.Services[name]), e.Value) {
			return true
		}
	}
	return false
}

// checkLost returns an error unless the parts are on one node, and the cluster has given up on it.
func checkLost(v *state.View, parts []volumes.Part) error {
	from := parts[0].Node
	name := volumes.NodeName(v, from)
	node, _ := v.Nodes.Get(from)
	switch {
	case slices.ContainsFunc(parts, func(p volumes.Part) bool { return p.Node != from }):
		return refuse.Conflictf("the volumes are on several nodes; restore one service or volume at a time")
	case volumes.IsReachable(v, from):
		return refuse.Conflictf("node %s is not lost; restore without --node-lost, or use `gitopsctl volume move`", name)
	case node.Value.Gone != nil && node.Value.Gone.Held:
		return refuse.Conflictf("node %s may still be running; if it is down, run `gitopsctl node confirm-gone %[1]s`",
			name)
	}
	return nil
}

// isExcluded reports whether each service that mounts a volume has a backup policy that excludes it.
func isExcluded(v *state.View, vol state.Volume) bool {
	return !slices.ContainsFunc(coverage.UsersOf(v, vol), func(key string) bool {
		stack, service, _ := strings.Cut(key, "/")
		spec := coverage.MemberOf(v, stack, service).Spec
		if spec.Backup == nil {
			return true
		}
		byPath := *spec // what a dump leaves out is not excluded
		byPath.Backup = &manifest.Backup{Exclude: spec.Backup.Exclude}
		return volumes.IsInBackupPolicy(stack, &byPath, vol)
	})
}

// checkTakeover returns why the users of volumes could not run on a node, or "".
func checkTakeover(v *state.View, now plan.Now, volumes []state.Volume, to string) string {
	move := asMove(volumes, to)
	specs := specsOf(v, move)
	users := state.Keys(specs)
	// The task of a global service stays with its node. It gets the restored data once its constraints select the new one.
	maps.DeleteFunc(specs, func(_ string, spec *manifest.Service) bool { return coverage.IsGlobal(spec) })
	if len(specs) == 0 && len(users) > 0 {
		return users[0] + " is a global service, whose data belongs to its node"
	}
	if why := checkDestination(v, move); why != "" {
		return why
	}
	var tasks []state.Task
	for _, key := range state.Keys(specs) {
		if needsDataOn(v, key, volumes[0].Node, volumes) { // it waits for another recovery
			continue
		}
		for _, e := range v.TasksOf(key) {
			if e.Value.Node == volumes[0].Node {
				tasks = append(tasks, e.Value)
			}
		}
	}
	return decide.CheckRestart(v, tasks, reassignVolumes(v, move), now)
}

// asMove returns the move that changes the same records as a takeover.
func asMove(vols []state.Volume, to string) *volumes.Operation {
	return &volumes.Operation{Kind: volumes.Move, To: to, Parts: []volumes.Part{{Volumes: vols}}}
}

// takeOver returns the changes that make the restored copy authoritative, or why it must not be.
func takeOver(v *state.View, op *volumes.Operation) (item state.Item, failure string) {
	if len(op.Lost) == 0 {
		return nil, ""
	}
	move := asMove(op.Lost, op.Parts[0].Node)
	if why := checkDestination(v, move); why != "" {
		return nil, why
	}
	item = append(reassignVolumes(v, move), machine.Release(v, op.Lost[0].Node)...)
	for _, vol := range op.Lost {
		size, isMeasured := coverage.Sizes.Get(v, volumes.Key(vol))
		_, hadFiles := identity.Get(v, vol)
		vol.Node = move.To
		if isMeasured {
			item = append(item, coverage.Sizes.Set(volumes.Key(vol), size.Value))
		}
		// The disk with a library that was too large must be attached to the new node.
		isRestored := volumes.Group(op.Volumes()).Overlaps(volumes.Group{vol})
		if vol.Kind == manifest.MountBind && hadFiles && !isRestored && !op.LoadsDump() {
			item = append(item, identity.Expect(v, "", vol)...)
		}
	}
	return item, ""
}

// undoTakeover returns the records of a failed recovery to the lost node, if they have left it.
func undoTakeover(v *state.View, op *volumes.Operation) state.Item {
	if len(op.Lost) == 0 {
		return nil
	}
	from := op.Lost[0].Node
	taken := slices.DeleteFunc(volumes.OnNode(op.Lost, op.Parts[0].Node), func(vol state.Volume) bool {
		return v.Volumes.Ref(volumes.Key(vol)) == nil || v.Volumes.Ref(state.VolumeKey(from, vol.Kind, vol.Name)) != nil
	})
	return append(reassignVolumes(v, asMove(taken, from)), expectData(v, volumes.OnNode(taken, from))...) // its disk may be gone
}

// recoveryHint names the recovery after an ordinary restore has found its node unreachable.
func recoveryHint(op *volumes.Operation) string {
	if op.Kind != volumes.Restore || op.Phase != volumes.Queued || len(op.Lost) > 0 {
		return ""
	}
	return "; if it is lost, run `gitopsctl volume restore " + op.Stack + " --node-lost`"
}
