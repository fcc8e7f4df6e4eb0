package workflow

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/disk/volumeid"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file plans the restores that use a node's copies instead of snapshots.

// undoQueueTimeout is how long a failed update waits for other operations before it stalls.
const undoQueueTimeout = 2 * time.Minute

// startUndos queues a restore for each new [state.Undo], and deletes those whose service has moved on.
func (p *planner) startUndos() {
	for key, e := range state.Undos.All(p.v) {
		undo := e.Value
		stack, _, _ := strings.Cut(key, "/")
		op := Operation{Kind: Restore, Trigger: Update, Stack: stack, Undoes: key}
		op.ID = manifest.Hash([]any{undo.Task, e.Version})[:12]
		svc, _ := p.v.Services.Get(key)
		switch {
		case undo.IsPending() && p.v.Records.Has(Operations.Key(op.ID)):
		case state.UndoOf(p.v, key, &svc.Value).Task == "":
			p.items = append(p.items, state.Item{state.Undos.Delete(key, e.Version)})
		case undo.IsPending():
			p.items = append(p.items, state.Item{p.planUndo(op, e)})
		}
	}
}

func (p *planner) planUndo(op Operation, e state.Entry[state.Undo]) state.Change {
	undo := e.Value
	task, _ := p.v.Tasks.Get(undo.Task)
	for _, c := range state.CopiesOf(p.v, op.Stack) {
		if c.Task == undo.Task && c.Volume.Node == task.Value.Node && c.IsExclusive && c.IsUsable() && (!c.IsIndirect || undo.WithDatabases) {
			op.Parts = append(op.Parts, CopyPart(p.v, &c))
		}
	}
	if !undo.WithDatabases && len(migration.SoleDatabases(p.v, &task.Value)) > 0 { // its node only gives the proof
		op.Parts = []Part{{Node: task.Value.Node, Copy: op.ID, Snapshot: Snapshot{ReplacesNothing: true}}}
	}
	if len(op.Parts) == 0 {
		undo.Refusal = "its checkpoint was deleted"
		return state.Undos.Put(op.Undoes, e.Version, undo)
	}
	op.Images = targetImages(p.v, op.Stack)
	return Create(op, p.now)
}

// checkUndo returns why an automatic restore must not stop its service, or "".
func (p *planner) checkUndo(op *Operation) string {
	svc, _ := p.v.Services.Get(op.Undoes)
	switch {
	case op.Undoes == "" || !op.HeldAt.IsZero():
	case state.UndoOf(p.v, op.Undoes, &svc.Value).Task == "":
		return "the rollout has continued"
	case op.Phase == Queued && p.hasPassed(op.Since.Add(undoQueueTimeout)):
		return "another operation is using its data"
	}
	return ""
}

// recordUndo answers the request of a decided operation.
func recordUndo(v *state.View, op *Operation) (item state.Item) {
	e, isRequested := state.Undos.Get(v, op.Undoes)
	if !isRequested {
		return nil
	}
	e.Value.Refusal = strings.TrimPrefix(op.Error, "on "+nodeName(v, op.Parts[0].Node)+": ")
	if e.Value.Refusal == RefusalNeedsDatabases && !e.Value.WithDatabases { // the new version of the request starts another restore
		e.Value.Refusal = ""
		e.Value.WithDatabases = true
	}
	svc, isKnown := v.Services.Get(op.Undoes)
	// The migration ended with its task. The rollout would otherwise resume, and wait for the next task to fail.
	hasStoppedMigration := !op.HeldAt.IsZero() && svc.Value.Reason.ID == catalog.RolloutMigrating
	if hasStoppedMigration {
		svc.Value.Reason = e.Value.Why
	}
	if op.Error == "" {
		e.Value.SetAside = op.ID
		e.Value.HostFiles = op.hostFiles()
		svc.Value.Migrated = false
	}
	if isKnown && (op.Error == "" || hasStoppedMigration) {
		item = append(item, state.Put(op.Undoes, svc.Version, svc.Value))
	}
	return append(item, state.Undos.Put(op.Undoes, e.Version, e.Value))
}

// IsOnlyProof reports whether an undo has no data to restore, provided that its task has used no database.
func (op *Operation) IsOnlyProof() bool { return op.Undoes != "" && len(op.volumes()) == 0 }

// hostFiles counts the new and changed files of host paths that a restore has set aside.
func (op *Operation) hostFiles() (count int) {
	for _, p := range op.Parts {
		count += p.Snapshot.HostFiles
	}
	return count
}

// targetImages returns the images that the services of a stack have now.
func targetImages(v *state.View, stack string) map[string]string {
	images := map[string]string{}
	for _, e := range v.Services.Below(stack + "/") {
		spec := v.ServiceSpec(e.Value.Target)
		images[spec.Name] = imagesOf(spec)
	}
	return images
}

// SelectCopies returns the copies that a request means.
func SelectCopies(v *state.View, ref api.CopyRef) ([]state.Copy, error) {
	selected := slices.DeleteFunc(state.CopiesOf(v, ""), func(c state.Copy) bool {
		return c.ID != ref.ID || !c.IsUsable() || ref.Data != "" && c.Volume.Name != ref.Data
	})
	if len(selected) == 0 {
		return nil, api.NotFoundf("copy", ref.ID, nil)
	}
	return selected, nil
}

// PlanCopyRestore returns the operation that puts copies of volumes in place, and the records that pruned ones need.
func PlanCopyRestore(v *state.View, selected []state.Copy) (op Operation, records state.Item, err error) {
	op = Operation{Kind: Restore, Trigger: Manual}
	for _, c := range selected {
		vol, node := c.Volume, nodeName(v, c.Volume.Node)
		elsewhere := ""
		for key, e := range v.Volumes.All() {
			if e.Value.Kind == vol.Kind && e.Value.Name == vol.Name {
				elsewhere = key
			}
		}
		switch {
		case v.Volumes.Has(Key(vol)):
		case elsewhere != "":
			return op, nil, api.Conflictf("the copy is on %s, in %s; run `gitopsctl volume move %s %[1]s` first", node, c.Path, manifest.ShellWord(elsewhere))
		case c.Kind != state.CopyPruned:
			return op, nil, api.Conflictf("volume %s no longer exists; deploy the service that uses it, or take the files "+
				"from %s on %s", vol.Name, c.Path, node)
		default: // no task starts on it until its data is there
			records = slices.Concat(records, state.Item{state.Put(Key(vol), 0, vol)}, volumeid.Expect(v, "", vol))
		}
		op.Stack = c.Stack
		op.Parts = append(op.Parts, CopyPart(v, &c))
	}
	op.Images = targetImages(v, op.Stack)
	return op, records, nil
}

// rollbackCommandFor returns the command that restores a checkpoint, or "" if that would refuse.
func rollbackCommandFor(v *state.View, c *state.Copy) string {
	o, found := migration.DeployedBefore(v, c)
	if !found {
		if len(LackingParts(v, c.ID)) > 0 {
			return ""
		}
		return "gitopsctl volume recover " + c.ID
	}
	stack, _ := applied(v, c.Stack)
	name := deployment.RevisionName(stack, state.Applied{Revision: o.Revision, Release: o.Release})
	if _, plan, err := planRollback(v, c.Stack, name); err != nil || len(plan.Lacks) > 0 {
		return ""
	}
	return fmt.Sprintf("gitopsctl rollback %s %.8s --with-data", c.Stack, name)
}

// copiesFor returns, for each volume, the data that the images of an earlier deployment last wrote. It ignores copies
// from before that deployment, because the data has needed no checkpoint since. A named checkpoint comes first.
func copiesFor(v *state.View, stack *state.Stack, target state.Outcome, named *state.Copy) (found []state.Copy) {
	since := firstStart(stack, target)
	rel, _ := v.Releases.Get(target.Release)
	current := targetImages(v, stack.Name)
	seen := map[string]bool{}
	all := slices.DeleteFunc(state.CopiesOf(v, stack.Name), func(c state.Copy) bool { return len(c.Images) == 0 }) // as of a container
	proven := slices.DeleteFunc(slices.Clone(all), func(c state.Copy) bool { return c.IsInterim })
	chosen := slices.DeleteFunc(slices.Clone(all), func(c state.Copy) bool { return named == nil || c.ID != named.ID })
	for _, c := range slices.Concat(chosen, proven, all) {
		isMatch := hasImages(v, &rel.Value, c.Images) && c.Created.After(since)
		// What a rollback has replaced helps only to return to the images that it took away.
		isOfRestore := c.Kind != state.CopyCheckpoint && (c.IsInterim || hasImages(v, &rel.Value, current))
		// After a failed update that was undone without its data, the old images have gone on with that data.
		isOlder := named == nil && stack.Pinned == nil && len(proven) > 0 && c.Created.Before(proven[0].Created)
		isOutlived := isOlder && hasSameImages(c.Images, current) && !hasWorkingSuccessor(v, stack, &c)
		if !isMatch || isOfRestore || isOutlived || c.Source != stack.Source || seen[Key(c.Volume)] {
			continue
		}
		seen[Key(c.Volume)] = true
		// Another stack may have begun to use a database since a client's update copied it.
		keepsImage := hasImages(v, &rel.Value, map[string]string{c.Service: current[c.Service]})
		if c.IsIndirect && keepsImage && isSharedDatabase(v, state.ServiceKey(c.Stack, c.Service)) {
			continue
		}
		if c.IsUsable() && !c.IsRestored && v.Volumes.Has(Key(c.Volume)) {
			found = append(found, c)
		}
	}
	return found
}

// firstStart returns when a deployment first began. A rollback repeats its entry.
func firstStart(stack *state.Stack, target state.Outcome) time.Time {
	since := target.Started
	for _, o := range stack.History {
		if o.Revision == target.Revision && cmp.Or(o.Working, o.Release) == target.Release {
			since = o.Started
		}
	}
	return since
}

// hasWorkingSuccessor reports whether the deployment that took a copy has ended with other images on its data.
func hasWorkingSuccessor(v *state.View, stack *state.Stack, c *state.Copy) bool {
	return slices.ContainsFunc(stack.History, func(o state.Outcome) bool {
		rel, hasWorked := v.Releases.Get(o.WorkingRelease())
		return hasWorked && o.Started.Equal(c.Created) && !hasImages(v, &rel.Value, c.Images)
	})
}

func hasSameImages(some, all map[string]string) bool {
	return !slices.ContainsFunc(state.Keys(some), func(name string) bool { return some[name] != all[name] })
}

// withCopies replaces snapshots by copies, which have the later writes. A snapshot stays if it has more volumes.
func withCopies(v *state.View, snapshots []Part, copies []state.Copy) []Part {
	lacksCopy := func(vol state.Volume) bool {
		return !slices.ContainsFunc(copies, func(c state.Copy) bool { return c.Volume.Node == vol.Node && volumes.ContainsVolume(c.Volume, vol) })
	}
	parts := slices.DeleteFunc(slices.Clone(snapshots), func(p Part) bool {
		return !slices.ContainsFunc(p.Volumes, lacksCopy)
	})
	for _, c := range copies {
		if !slices.ContainsFunc(parts, func(p Part) bool { return p.has(c.Volume) }) {
			parts = append(parts, CopyPart(v, &c))
		}
	}
	return withoutDuplicates(parts)
}

// explainNoData says why a stack has no data of an earlier deployment.
func explainNoData(v *state.View, stack string, target state.Outcome) error {
	rel, _ := v.Releases.Get(target.Release)
	for _, c := range state.CopiesOf(v, stack) {
		switch {
		case c.Kind != state.CopyCheckpoint || !hasImages(v, &rel.Value, c.Images):
		case c.IsRestored:
			return api.Conflictf("the data of %s was already rolled back to %s; to undo an earlier update, "+
				"name a revision of `gitopsctl history %[1]s`", stack, target.Revision)
		case c.IsGap():
			return api.Conflictf("%s has no checkpoint of %s, because %s %s; roll back without --with-data, and restore "+
				"a backup", stack, target.Revision, c.Volume.Name, c.Skipped)
		}
	}
	return api.Conflictf("%s has no checkpoint and no beforeUpdate snapshot of %s; see `gitopsctl volume copies %[1]s` "+
		"and `gitopsctl volume snapshots %[1]s`, or roll back without --with-data", stack, target.Revision)
}

// WarnOfNewerData returns the end of the message of a rollback that starts older images on newer data, or "".
func WarnOfNewerData(v *state.View, stack string, to state.Applied) string {
	rel, _ := v.Releases.Get(to.Release)
	current := targetImages(v, stack)
	for _, name := range rel.Value.Names() {
		spec := v.ServiceSpec(rel.Value.Services[name])
		if c := migration.CheckpointLeftBy(v, stack, spec); c != nil && current[name] != imagesOf(spec) {
			warning := "; " + name + " keeps the data that its newer image has used"
			if command := rollbackCommandFor(v, c); command != "" {
				warning += "; only if it fails on that, run `" + command + "`, which sets aside the writes since the update"
			}
			return warning
		}
	}
	return ""
}

// forgetFailures lets a rollback with data return to specs that have failed on the newer data.
func forgetFailures(v *state.View, op *Operation) (item state.Item) {
	if op.Rollback == nil {
		return nil
	}
	rel, _ := v.Releases.Get(op.Rollback.Release)
	for _, name := range rel.Value.Names() {
		key := state.ServiceKey(op.Stack, name)
		if e, _ := v.Services.Get(key); e.Value.Bad == rel.Value.Services[name] {
			rollout.Retry(&e.Value)
			item = append(item, state.Put(key, e.Version, e.Value))
		}
	}
	return item
}

// followCopies ends an operation's [Operation.OldData] when its nodes have deleted the copies.
func (p *planner) followCopies() {
	listed := sync.OnceValue(func() []state.Copy { return state.CopiesOf(p.v, "") })
	for _, e := range p.all {
		op := e.Value
		if op.Phase != Done || !op.OldData || len(op.Lost) > 0 {
			continue
		}
		if isListed := slices.ContainsFunc(listed(), op.hasSetAside); isListed != op.IsListed {
			op.IsListed = isListed
			op.OldData = isListed
			p.items = append(p.items, state.Item{Operations.Put(op.ID, e.Version, op)})
		}
	}
}

func (op *Operation) hasSetAside(c state.Copy) bool { return c.ID == op.ID }

// HaveCopiesChanged reports whether a copy or a [state.Undo] has changed after an index, or the service of one.
func HaveCopiesChanged(v *state.View, after uint64) bool {
	records, _ := v.Since(after, "records")
	services, _ := v.Since(after, "services")
	isCopy := func(key string) bool {
		node, _ := state.RecordNode(key)
		return strings.HasPrefix(key, state.Copies.OnNode(node).Key(""))
	}
	hasUndo := func(key string) bool { return v.Records.Has(state.Undos.Key(key)) }
	return state.Undos.Changed(v, after) || slices.ContainsFunc(records, isCopy) || slices.ContainsFunc(services, hasUndo)
}
