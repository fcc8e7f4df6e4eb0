package decide

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/release/builds"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Due returns the sorted stacks that need a new decision: those changed since the log index
// decided, those whose wake time has come, and those waiting for resources that may now be free.
// Deciding only these gives the same plan as deciding all.
func (ix *Index) Due(decided uint64, wakes map[string]time.Time, now time.Time) []string {
	v := ix.v
	set := map[string]bool{}
	all := decided == 0
	for _, table := range []string{"stacks", "services", "tasks", "reports"} {
		changed, complete := v.Since(decided, table)
		all = all || !complete
		for _, k := range changed {
			set[lookup.StackName(k)] = true
		}
	}
	builds.AddChangedStacks(v, decided, set)
	if len(set) > 0 {
		ix.addWaitingDependents(set)
		ix.addPossibleSuccessors(set)
	}
	if sources, _ := v.Since(decided, "sources"); len(set)+len(sources) > 0 { // a waiting source can hold a partner
		maps.Copy(set, ix.tiedStacks())
	}
	nodes, _ := v.Since(decided, "nodes")
	all = all || len(nodes) > 0 || team.Published.Changed(v, decided) || haveFoundVolumesChanged(v, decided)
	all = all || state.Credentials.Changed(v, decided) // another stack can use a secret with leased credentials
	// Changes to tasks and networks can free capacity, ports and subnets.
	tasks, _ := v.Since(decided, "tasks")
	volumes, _ := v.Since(decided, "volumes") // a task may be waiting for a volume's deletion
	for _, key := range volumes {
		id, _, _ := strings.Cut(key, "/")
		n, known := v.Nodes.Get(id)
		all = all || !known || n.Value.Gone != nil // a slot may no longer be bound to a lost node
		all = all || ix.affectsSplit(key)
	}
	networks, _ := v.Since(decided, "networks")
	specs, _ := v.Since(decided, "specs") // image platforms can be recorded late
	specs = slices.DeleteFunc(specs, func(hash string) bool {
		e, _ := v.Specs.Get(hash)
		return len(e.Value.Platforms) == 0
	})
	if len(specs) > 0 && !all {
		for key, s := range v.Services.All() {
			if _, is := slices.BinarySearch(specs, s.Value.Target); is {
				set[lookup.StackName(key)] = true
			}
		}
	}
	stacks, _ := v.Since(decided, "stacks") // a stack that returns to Git no longer blocks its data
	for _, name := range stacksWithChangedHolds(v, decided) {
		set[name] = true
		stacks = append(stacks, name)
	}
	for _, name := range answers.ChangedStacks(v, decided) {
		set[name] = true
	}
	reports, _ := v.Since(decided, "reports")
	hasTaskGone := slices.ContainsFunc(reports, func(id string) bool { // a successor may be waiting for that
		r := v.Reports.Ref(id)
		return r != nil && r.Value.Phase == state.PhaseGone
	})
	if (hasTaskGone || len(tasks)+len(volumes)+len(networks)+len(stacks) > 0) && !all {
		for _, stack := range ix.serviceIndex().watch {
			set[stack.Name] = true
		}
	}
	if all {
		for name := range v.Stacks.All() {
			set[name] = true
		}
	}
	for _, name := range state.Keys(wakes) {
		if !now.Before(wakes[name]) {
			set[name] = true
		}
	}
	return state.Keys(set)
}

// addPossibleSuccessors adds the stacks with a prepared task, if one of a set keeps tasks that may be in its way.
func (ix *Index) addPossibleSuccessors(set map[string]bool) {
	sources := map[string]bool{}
	for _, name := range state.Keys(ix.tiedStacks()) {
		if stack := lookup.Stack(ix.v, name); set[name] && change.IsKeeping(stack) {
			sources[stack.Source] = true
		}
	}
	if len(sources) == 0 {
		return
	}
	for id := range ix.v.Tasks.All() {
		if t := &ix.v.Tasks.Ref(id).Value; t.Desired == state.DesiredReady && sources[lookup.Stack(ix.v, t.Stack).Source] {
			set[t.Stack] = true
		}
	}
}

// addWaitingDependents adds the stacks whose updates may wait for one of a set.
func (ix *Index) addWaitingDependents(set map[string]bool) {
	for _, stack := range ix.serviceIndex().watch {
		if slices.ContainsFunc(lookup.Applied(ix.v, stack.Name).Stack.DependsOn, func(name string) bool { return set[name] }) {
			set[stack.Name] = true
		}
	}
}

// stacksWithChangedHolds returns the stacks whose holds, update gates, pending images, standby covers or
// findings on their hosts changed after an index.
func stacksWithChangedHolds(v *state.View, after uint64) (stacks []string) {
	keys, _ := v.Since(after, "records")
	for _, key := range keys {
		if node, isOwn := state.RecordNode(key); isOwn {
			if name, isCopy := strings.CutPrefix(key, state.Copies.OnNode(node).Key("")); isCopy {
				stacks = append(stacks, lookup.StackName(name))
			}
			if service, isStop := strings.CutPrefix(key, state.LocalStops.OnNode(node).Key("")); isStop {
				stacks = append(stacks, lookup.StackName(service))
			}
		}
		kind, name, _ := strings.Cut(key, "/")
		if kind == string(state.Holds) || kind == string(state.UpdateGates) ||
			kind == string(volumes.StandbyCovers) || kind == string(state.Undos) || kind == string(state.HostLooks) ||
			kind == string(state.Residences) || kind == string(state.EmptyMounts) || kind == string(volumes.BackupHistories) {
			stacks = append(stacks, lookup.StackName(name))
		}
	}
	return stacks
}

// haveFoundVolumesChanged reports whether a node's list of directories has changed after an index.
func haveFoundVolumesChanged(v *state.View, after uint64) bool {
	keys, _ := v.Since(after, "records")
	return slices.ContainsFunc(keys, func(key string) bool {
		node, _ := state.RecordNode(key)
		return key == state.FoundVolumes.OnNode(node).Key(state.FoundVolumesName)
	})
}

// affectsSplit reports whether a change to a volume's record may create or end a split.
func (ix *Index) affectsSplit(id string) bool {
	vol := data.ParseCopyKey(id)
	key := data.HomeKey(vol)
	isDuplicate := vol.Kind != manifest.MountBind && ix.volumeIndex().Copies(key) > 1
	return isDuplicate || ix.v.Records.Has(state.VolumeHomes.Key(key))
}
