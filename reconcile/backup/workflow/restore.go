package workflow

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/operate/checkpoint"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/reconcile/volumes/refuse"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file plans restores, and follows the rollbacks that include data.

// SelectParts returns the parts that a restore or verification uses.
func SelectParts(v *state.View, stack string, selection volumes.SnapshotSelection) (parts []volumes.Part, err error) {
	all := coverage.PartsOf(v, stack)
	for _, use := range selection.Items {
		found := 0
		for _, part := range all {
			part.Volumes = slices.DeleteFunc(slices.Clone(part.Volumes), func(vol state.Volume) bool {
				return part.Service != use.Service || !slices.Contains(use.Volumes, volumes.Key(vol))
			})
			if len(part.Volumes) > 0 {
				part.Snapshot.ID = use.Snapshot
				part.Policy.Repository = cmp.Or(selection.Repository, part.Policy.Repository)
				parts, found = append(parts, part), found+len(part.Volumes)
			}
		}
		if found != len(use.Volumes) {
			return nil, refuse.Conflictf("the backup policy of %s/%s does not cover all selected volumes; "+
				"see `gitopsctl status %[1]s`", stack, use.Service)
		}
	}
	return coverage.WithoutDuplicates(parts), nil
}

// KeepHostPaths makes the restore of a dump copy the host paths into which it is loaded.
func KeepHostPaths(v *state.View, op *volumes.Operation) {
	for i := range op.Parts {
		part := &op.Parts[i]
		if !part.InPlace || op.Kind != volumes.Restore || v.Format < state.LargeDataFormat {
			continue
		}
		part.HostPaths = map[string]string{}
		for _, vol := range part.Volumes {
			if host := coverage.HostPathOf(v, vol); host != "" && !volumes.IsUnsavedPath(host) && !coverage.IsOnlyRead(v, vol) {
				part.HostPaths[vol.Name] = host
			}
		}
	}
}

// IsRolledBack reports whether the stack is pinned to the operation's revision, with the digests that it had. An earlier
// rollback to it that has failed does not count.
func IsRolledBack(v *state.View, op *volumes.Operation) bool {
	stack, rel := coverage.Applied(v, op.Stack)
	if !stack.IsRollback() || stack.Applied.Revision.Commit != op.Rollback.Revision.Commit {
		return false
	}
	hasFailedEarlier := stack.Outcome.Kind == state.RolledBack && stack.Outcome.Started.Before(op.Created)
	target, _ := v.Releases.Get(op.Rollback.Release)
	return !hasFailedEarlier && !slices.ContainsFunc(target.Value.Names(), func(name string) bool {
		hash := target.Value.Services[name]
		return slices.ContainsFunc(v.ServiceSpec(hash).Containers, func(c manifest.Container) bool {
			want := images.PinOf(v, op.Stack, hash, c.Name)
			have := images.PinOf(v, op.Stack, rel.Services[name], c.Name)
			return want != "" && have != "" && want != have
		})
	})
}

// neededPoint returns the backup that a rollback with data restores by default, or an empty operation.
func neededPoint(v *state.View, name string) volumes.Operation {
	if len(volumes.SortedOperations(v, volumes.RollbackPoints, name+"/")) == 0 { // the search for the target reads all stacks
		return volumes.Operation{}
	}
	stack, _ := coverage.Applied(v, name)
	if target, found := checkpoint.RollbackTarget(v, stack, ""); found {
		return checkpoint.FindPoint(v, name, target)
	}
	return volumes.Operation{}
}

// recordRollback states in the pin of a stack whether its data went back too. Any other successful
// restore ends the notice about a failed rollback.
func (p *planner) recordRollback(op *volumes.Operation) (item state.Item) {
	if e, failed := volumes.FailedRollbacks.Get(p.v, op.Stack); failed && op.Error == "" {
		item = append(item, volumes.FailedRollbacks.Delete(op.Stack, e.Version))
	}
	if op.Rollback == nil || op.HeldAt.IsZero() || !IsRolledBack(p.v, op) {
		return item
	}
	outcome := "with data"
	if op.Error != "" {
		outcome, item = "code only, because the restore failed", append(item, volumes.FailedRollbacks.Set(op.Stack, *op))
	}
	e, _ := p.v.Stacks.Get(op.Stack)
	message := fmt.Sprintf("rolled back to %s: %s, by %s", op.Rollback.Revision, outcome, op.Actor)
	e.Value.Pinned = new(state.Reason{ID: e.Value.Pinned.ID, Message: message}.
		Advise("run `gitopsctl unpin %s` to sync from Git again", op.Stack))
	return append(item, state.Put(op.Stack, e.Version, e.Value))
}

// isRetargeted reports whether every service would start with the spec of the applied release.
func isRetargeted(v *state.View, stack string) bool {
	_, rel := coverage.Applied(v, stack)
	for _, name := range rel.Names() {
		want := rel.Services[name]
		svc, _ := v.Services.Get(state.ServiceKey(stack, name))
		isFailureHook := rel.Stack.Hooks != nil && rel.Stack.Hooks.OnFailure == name
		if svc.Value.Target != want && svc.Value.Bad != want && !isFailureHook {
			return false
		}
	}
	return true
}

// rerunJobs invalidates the runs of newer job versions, because the restore undid their effects.
// Otherwise the next update would skip its migration.
func rerunJobs(v *state.View, stack string, now time.Time) (item state.Item) {
	for key, e := range v.Services.Below(stack + "/") {
		if svc := e.Value; svc.Instead != "" && !rollout.IsSpared(v, &svc) {
			svc.Instead = ""
			rollout.Restart(&svc, now)
			item = append(item, state.Put(key, e.Version, svc))
		}
	}
	return item
}

// repeatJobs runs the jobs again whose work a restore has undone, and that the users of its data await.
func (p *planner) repeatJobs(op *volumes.Operation) (item state.Item) {
	if op.Error != "" || op.Rollback != nil || op.Undoes != "" {
		return nil
	}
	undone := map[string]bool{}
	for _, part := range op.Parts {
		var users []string
		for _, vol := range part.Volumes {
			users = append(users, coverage.UsersIn(p.v, op, part, vol)...)
		}
		isUser := func(key string) bool { return slices.Contains(users, key) }
		for stack := range p.v.Stacks.All() {
			for _, job := range migration.AwaitedJobsOn(p.v, stack, isUser) {
				undone[job] = undone[job] || status.WallTime(p.v, completionOf(p.v, job)).After(part.Snapshot.Time)
			}
		}
	}
	for _, key := range state.Keys(undone) {
		e, _ := p.v.Services.Get(key)
		hasFailedUpdate := e.Value.Step == state.StepPaused && !e.Value.IsUndone
		if undone[key] && !hasFailedUpdate && e.Value.Instead == "" {
			rollout.Restart(&e.Value, p.now.Log)
			e.Value.IsUndone = true
			item = append(item, state.Put(key, e.Version, e.Value))
		}
	}
	return item
}

// repeatPreStart has the users of restored data run their steps of pre_start with their next task.
func (p *planner) repeatPreStart(op *volumes.Operation) (item state.Item) {
	if op.Error != "" {
		return nil
	}
	var users []string
	for _, part := range op.Parts {
		for _, vol := range part.Volumes {
			users = append(users, coverage.UsersIn(p.v, op, part, vol)...)
		}
	}
	isUser := func(key string) bool { return slices.Contains(users, key) }
	for key, e := range p.v.Services.All() {
		spec := p.v.ServiceSpec(e.Value.Target)
		if e.Value.PreStarted == "" || spec.Job() || key == op.Undoes { // recordUndo writes that one
			continue
		}
		if isUser(key) || slices.ContainsFunc(migration.DatabasesOf(p.v, lookup.StackName(key), spec), isUser) {
			e.Value.PreStarted = ""
			item = append(item, state.Put(key, e.Version, e.Value))
		}
	}
	return item
}

// completionOf returns the log time at which a job last completed, or began if its tasks have gone with their node.
func completionOf(v *state.View, job string) time.Time {
	svc, _ := v.Services.Get(job)
	at := svc.Value.Started
	for _, e := range v.TasksOf(job) {
		if e.Value.Ended.After(at) {
			at = e.Value.Ended
		}
	}
	return at
}

// LoadingVolumes returns the volumes of the restores that are loading a dump. Tasks use them before the restore ends.
func LoadingVolumes(v *state.View) (vols []state.Volume) {
	for _, e := range volumes.Operations.All(v) {
		if e.Value.Phase == volumes.Loading {
			vols = append(vols, e.Value.Volumes()...)
		}
	}
	return vols
}

// renewIdentities lets the nodes take the data of a successful restore for that of its volumes.
func renewIdentities(v *state.View, op *volumes.Operation) (item state.Item) {
	if op.Error != "" {
		return nil
	}
	for _, part := range op.Parts {
		for _, vol := range part.Outermost() {
			for key, e := range v.Volumes.Below(vol.Node + "/") {
				if volumes.ContainsVolume(vol, e.Value) && (key != volumes.Key(vol) || part.InPlace) {
					item = append(item, identity.Clear(v, e.Value)...)
				}
			}
		}
		if !part.InPlace && !part.IsShared {
			item = append(item, expectData(v, part.Volumes)...)
		}
	}
	return item
}

// expectData returns the changes that keep tasks from creating volumes again that have just been put in place.
func expectData(v *state.View, volumes volumes.Group) (item state.Item) {
	for _, vol := range volumes.Outermost() {
		_, rel := coverage.Applied(v, vol.Stack)
		item = append(item, identity.Expect(v, rel.Stack.DataRoot, vol)...)
	}
	return item
}

// checkLoadable returns why no task can load a dump of the operation, or "". A drain spares a task that exists.
func checkLoadable(v *state.View, op *volumes.Operation) string {
	for _, part := range op.Parts {
		if op.Kind != volumes.Restore || !part.Snapshot.Dump || op.Phase == volumes.Queued {
			continue
		}
		isApart := func(other volumes.Part) bool {
			return other.Service == part.Service && other.Slot == part.Slot && other.Replica == part.Replica &&
				other.Node != part.Node
		}
		if at := slices.IndexFunc(op.Parts, isApart); at >= 0 {
			return "the volumes of " + part.Service + " are on several nodes; run `gitopsctl volume move " +
				manifest.ShellWord(volumes.Key(op.Parts[at].Volumes[0])) + " " + volumes.NodeName(v, part.Node) + "` first"
		}
		hasTask := false
		for _, e := range v.TasksOf(state.ServiceKey(op.Stack, part.Service)) {
			hasTask = hasTask || op.Phase == volumes.Loading && e.Value.Node == part.Node && e.Value.Desired != state.DesiredStop
		}
		if n, _ := v.Nodes.Get(part.Node); n.Value.Availability == state.Drained && !hasTask {
			return n.Value.Name + " is drained, so no task can load the dump; run `gitopsctl node resume " + n.Value.Name + "`"
		}
	}
	return ""
}
