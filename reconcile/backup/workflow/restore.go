package workflow

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/disk/volumeid"
	"github.com/gitopsd/gitopsd/cluster/status/verdict"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file plans restores, and rollbacks that include data.

// SelectParts returns the parts that a restore or verification uses.
func SelectParts(v *state.View, stack string, selection api.SnapshotSelection) (parts []Part, err error) {
	all := PartsOf(v, stack)
	for _, use := range selection.Items {
		found := 0
		for _, part := range all {
			part.Volumes = slices.DeleteFunc(slices.Clone(part.Volumes), func(vol state.Volume) bool {
				return part.Service != use.Service || !slices.Contains(use.Volumes, Key(vol))
			})
			if len(part.Volumes) > 0 {
				part.Snapshot.ID = use.Snapshot
				part.Policy.Repository = cmp.Or(selection.Repository, part.Policy.Repository)
				parts, found = append(parts, part), found+len(part.Volumes)
			}
		}
		if found != len(use.Volumes) {
			return nil, api.Conflictf("the backup policy of %s/%s does not cover all selected volumes; "+
				"see `gitopsctl status %[1]s`", stack, use.Service)
		}
	}
	return withoutDuplicates(parts), nil
}

// withoutDuplicates keeps data that several services back up in one part only: the outermost, or the first.
func withoutDuplicates(parts []Part) (unique []Part) {
	for i, part := range parts {
		for k, other := range parts {
			part.Volumes = slices.DeleteFunc(slices.Clone(part.Volumes), func(vol state.Volume) bool {
				return k != i && other.Node == part.Node &&
					slices.ContainsFunc(other.Volumes, func(o state.Volume) bool {
						return volumes.ContainsVolume(o, vol) && (k < i || !volumes.ContainsVolume(vol, o))
					})
			})
		}
		if len(part.Volumes) > 0 {
			unique = append(unique, part)
		}
	}
	return unique
}

// PlanRollback returns the restore that takes a stack and its data back to a revision.
func PlanRollback(v *state.View, name, revision string) (op Operation, plan api.DataRollback, err error) {
	if op, plan, err = planRollback(v, name, revision); err == nil {
		plan.Alternative = describeAlternative(v, &op, plan.Name, revision != "")
	}
	return op, plan, err
}

// describeAlternative says whether a stack is up, and what loses none of the writes that a rollback would set aside.
func describeAlternative(v *state.View, op *Operation, target string, isNamed bool) string {
	status, _ := status.OfStack(v, op.Stack)
	way := verdict.LosslessCommand(&status)
	switch {
	case hasImages(v, &v.Releases.Ref(op.Rollback.Release).Value, op.Images):
		way = "its code is back already, so doing nothing"
	case isNamed || status.Outcome.Kind == state.Deployed:
		way = fmt.Sprintf("`gitopsctl rollback %s %.8s`", op.Stack, target)
	}
	if verdict.IsUp(&status) {
		return op.Stack + " is up, and may be accepting writes; " + way + " keeps all of them"
	}
	return op.Stack + " is down; " + way + " keeps the data as it is, which the old version may be unable to read"
}

// planRollback does not read the status of the stack, because that calls it.
func planRollback(v *state.View, name, revision string) (op Operation, plan api.DataRollback, err error) {
	stack, _ := applied(v, name)
	target, found := rollbackTarget(v, stack, revision)
	if !found {
		return op, plan, api.Conflictf("%s has deployed no such earlier revision; leave it out to undo the last change of "+
			"an image, or see `gitopsctl history %[1]s`", name)
	}
	point := findPoint(v, name, target)
	for i := range point.Parts { // no update has changed what is only read
		part := &point.Parts[i]
		part.Volumes = slices.DeleteFunc(slices.Clone(part.Volumes), func(vol state.Volume) bool {
			return len(part.Policy.Include) > 0 && isOnlyRead(v, vol)
		})
	}
	parts := withoutDuplicates(slices.DeleteFunc(slices.Clone(point.Parts), func(p Part) bool { return p.Snapshot.ID == "" }))
	relocate(v, parts)
	copies := copiesFor(v, stack, target, checkpointNamed(v, name, revision))
	if err := checkUnambiguous(v, stack, revision, copies); err != nil {
		return op, plan, err
	}
	if parts = withCopies(v, parts, copies); len(parts) == 0 {
		return op, plan, explainNoData(v, name, target)
	}
	op = Operation{Kind: Restore, Trigger: Manual, Stack: name, Parts: parts, Images: targetImages(v, name)}
	op.Rollback = &state.Applied{Revision: target.Revision, Release: target.Release}
	oldest := slices.MinFunc(parts, func(a, b Part) int { return a.Snapshot.Time.Compare(b.Snapshot.Time) })
	plan = api.DataRollback{Backup: cmp.Or(oldest.Copy, point.ID), Revision: target.Revision, Time: oldest.Snapshot.Time}
	plan.Name = deployment.RevisionName(stack, *op.Rollback)
	plan.Lacks = findLacks(v, &op, target)
	plan.Warnings = warningsOf(v, &op)
	changesImages := !hasImages(v, &v.Releases.Ref(target.Release).Value, op.Images)
	runsApplied := hasImages(v, v.AppliedRelease(stack), op.Images)
	if changesImages && runsApplied {
		plan.From = stack.Applied.Revision
		plan.FromName = deployment.RevisionName(stack, *stack.Applied)
	}
	for _, e := range v.Volumes.All() {
		if slices.ContainsFunc(op.volumes(), func(vol state.Volume) bool { return volumes.ContainsVolume(vol, e.Value) }) {
			plan.Volumes = append(plan.Volumes, e.Value.Name)
		} else if e.Value.Stack == name {
			plan.Untouched = append(plan.Untouched, e.Value.Name)
		}
	}
	return op, plan, nil
}

// describeRollback returns what a status says about the result of [PlanRollback].
func describeRollback(v *state.View, stack, revision string) (migration.DataRollback, bool) {
	op, plan, err := planRollback(v, stack, revision)
	if err != nil {
		return migration.DataRollback{}, false
	}
	r := migration.DataRollback{Release: op.Rollback.Release, Time: plan.Time, Lacks: plan.Lacks}
	for _, part := range op.Parts {
		r.Others = cmp.Or(r.Others, migration.OtherWriters(v, state.ServiceKey(stack, part.Service)))
	}
	return r, true
}

// findPoint returns the first backup after the stack left a revision. A later one may hold data that a
// failed update changed. It returns nothing if other images had already run by then.
func findPoint(v *state.View, stack string, target state.Outcome) Operation {
	rel, _ := v.Releases.Get(target.Release)
	for _, e := range sorted(v, points, stack+"/") {
		point := e.Value
		if !point.Gate.Started.After(target.Started) || point.Gate.Release == target.Release {
			continue
		}
		for service, hash := range rel.Value.Services {
			spec := v.ServiceSpec(hash)
			if images, ran := point.Images[service]; ran && !spec.Job() && images != imagesOf(spec) {
				return Operation{}
			}
		}
		return point
	}
	return Operation{}
}

// IsRolledBack reports whether the stack is pinned to the operation's revision, with the digests that it had. An earlier
// rollback to it that has failed does not count.
func (op *Operation) IsRolledBack(v *state.View) bool {
	stack, rel := applied(v, op.Stack)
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
func neededPoint(v *state.View, name string) Operation {
	if len(sorted(v, points, name+"/")) == 0 { // the search for the target reads all stacks
		return Operation{}
	}
	stack, _ := applied(v, name)
	if target, found := rollbackTarget(v, stack, ""); found {
		return findPoint(v, name, target)
	}
	return Operation{}
}

// recordRollback states in the pin of a stack whether its data went back too. Any other successful
// restore ends the notice about a failed rollback.
func (p *planner) recordRollback(op *Operation) (item state.Item) {
	if e, failed := failedRollbacks.Get(p.v, op.Stack); failed && op.Error == "" {
		item = append(item, failedRollbacks.Delete(op.Stack, e.Version))
	}
	if op.Rollback == nil || op.HeldAt.IsZero() || !op.IsRolledBack(p.v) {
		return item
	}
	outcome := "with data"
	if op.Error != "" {
		outcome, item = "code only, because the restore failed", append(item, failedRollbacks.Set(op.Stack, *op))
	}
	e, _ := p.v.Stacks.Get(op.Stack)
	message := fmt.Sprintf("rolled back to %s: %s, by %s", op.Rollback.Revision, outcome, op.Actor)
	e.Value.Pinned = new(state.Reason{ID: e.Value.Pinned.ID, Message: message}.
		Advise("run `gitopsctl unpin %s` to sync from Git again", op.Stack))
	return append(item, state.Put(op.Stack, e.Version, e.Value))
}

// isRetargeted reports whether every service would start with the spec of the applied release.
func isRetargeted(v *state.View, stack string) bool {
	_, rel := applied(v, stack)
	for name, want := range rel.Services {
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
func (p *planner) repeatJobs(op *Operation) (item state.Item) {
	if op.Error != "" || op.Rollback != nil || op.Undoes != "" {
		return nil
	}
	undone := map[string]bool{}
	for _, part := range op.Parts {
		var users []string
		for _, vol := range part.Volumes {
			users = append(users, op.usersIn(p.v, part, vol)...)
		}
		isUser := func(key string) bool { return slices.Contains(users, key) }
		for stack := range p.v.Stacks.All() {
			for _, job := range migration.AwaitedJobsOn(p.v, stack, isUser) {
				undone[job] = undone[job] || api.WallTime(p.v, completionOf(p.v, job)).After(part.Snapshot.Time)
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
func LoadingVolumes(v *state.View) (volumes []state.Volume) {
	for _, e := range Operations.All(v) {
		if e.Value.Phase == Loading {
			volumes = append(volumes, e.Value.volumes()...)
		}
	}
	return volumes
}

// renewIdentities lets the nodes take the data of a successful restore for that of its volumes.
func renewIdentities(v *state.View, op *Operation) (item state.Item) {
	if op.Error != "" {
		return nil
	}
	for _, part := range op.Parts {
		for _, vol := range part.Outermost() {
			for key, e := range v.Volumes.Below(vol.Node + "/") {
				if volumes.ContainsVolume(vol, e.Value) && (key != Key(vol) || part.InPlace) {
					item = append(item, volumeid.Clear(v, e.Value)...)
				}
			}
		}
		if !part.InPlace {
			item = append(item, expectData(v, part.Volumes)...)
		}
	}
	return item
}

// expectData returns the changes that keep tasks from creating volumes again that have just been put in place.
func expectData(v *state.View, volumes Group) (item state.Item) {
	for _, vol := range volumes.Outermost() {
		_, rel := applied(v, vol.Stack)
		item = append(item, volumeid.Expect(v, rel.Stack.DataRoot, vol)...)
	}
	return item
}

// checkLoadable returns why no task can load a dump of the operation, or "". A drain spares a task that exists.
func checkLoadable(v *state.View, op *Operation) string {
	for _, part := range op.Parts {
		if op.Kind != Restore || !part.Snapshot.Dump || op.Phase == Queued {
			continue
		}
		isApart := func(other Part) bool {
			return other.Service == part.Service && other.Slot == part.Slot && other.Replica == part.Replica &&
				other.Node != part.Node
		}
		if at := slices.IndexFunc(op.Parts, isApart); at >= 0 {
			return "the volumes of " + part.Service + " are on several nodes; run `gitopsctl volume move " +
				manifest.ShellWord(Key(op.Parts[at].Volumes[0])) + " " + nodeName(v, part.Node) + "` first"
		}
		hasTask := false
		for _, e := range v.TasksOf(state.ServiceKey(op.Stack, part.Service)) {
			hasTask = hasTask || op.Phase == Loading && e.Value.Node == part.Node && e.Value.Desired != state.DesiredStop
		}
		if n, _ := v.Nodes.Get(part.Node); n.Value.Availability == state.Drained && !hasTask {
			return n.Value.Name + " is drained, so no task can load the dump; run `gitopsctl node resume " + n.Value.Name + "`"
		}
	}
	return ""
}
