package workflow

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/operate/checkpoint"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/reconcile/volumes/refuse"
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
		op := volumes.Operation{Kind: volumes.Restore, Trigger: volumes.Update, Stack: stack, Undoes: key}
		op.ID = manifest.Hash([]any{undo.Task, e.Version})[:12]
		svc, _ := p.v.Services.Get(key)
		switch {
		case undo.IsPending() && p.v.Records.Has(volumes.Operations.Key(op.ID)):
		case state.UndoOf(p.v, key, &svc.Value).Task == "":
			p.items = append(p.items, state.Item{state.Undos.Delete(key, e.Version)})
		case undo.IsPending():
			p.items = append(p.items, state.Item{p.planUndo(op, e)})
		}
	}
}

func (p *planner) planUndo(op volumes.Operation, e state.Entry[state.Undo]) state.Change {
	undo := e.Value
	task, _ := p.v.Tasks.Get(undo.Task)
	for _, c := range state.CopiesOfTask(p.v, op.Stack, undo.Task) {
		isCovered := !c.IsIndirect || undo.WithDatabases
		if c.Volume.Node == task.Value.Node && c.IsExclusive && c.IsUsable() && isCovered {
			op.Parts = append(op.Parts, checkpoint.CopyPart(p.v, &c))
		}
	}
	hasNoOwnCopy := len(migration.SoleDatabases(p.v, &task.Value)) > 0 || len(op.Parts) == 0 && migration.IsWatched(p.v, &task.Value)
	if !undo.WithDatabases && hasNoOwnCopy { // its node only gives the proof
		op.Parts = []volumes.Part{{Node: task.Value.Node, Copy: op.ID, Snapshot: volumes.PartSnapshot{ReplacesNothing: true}}}
	}
	if len(op.Parts) == 0 {
		undo.Refusal = "its checkpoint was deleted"
		return state.Undos.Put(op.Undoes, e.Version, undo)
	}
	op.Images = checkpoint.TargetImages(p.v, op.Stack)
	return volumes.CreateOperation(op, p.now)
}

// checkUndo returns why an automatic restore must not stop its service, or "".
func (p *planner) checkUndo(op *volumes.Operation) string {
	svc, _ := p.v.Services.Get(op.Undoes)
	switch {
	case op.Undoes == "" || !op.HeldAt.IsZero():
	case state.UndoOf(p.v, op.Undoes, &svc.Value).Task == "":
		return "the rollout has continued"
	case op.Phase == volumes.Queued && p.hasPassed(op.Since.Add(undoQueueTimeout)):
		return "another operation is using its data"
	}
	return ""
}

// awaitsUndoNode reports whether an automatic restore outlasts the absence of its node, which continues it when it is
// back. It gives way to a restore on another node.
func (p *planner) awaitsUndoNode(op *volumes.Operation) bool {
	isRecovery := func(e state.Entry[volumes.Operation]) bool {
		return e.Value.Stack == op.Stack && len(e.Value.Lost) > 0 && !e.Value.IsDecided()
	}
	hasBegun := op.Undoes != "" && op.Phase != volumes.Queued
	return hasBegun && p.v.Nodes.Has(op.Parts[0].Node) && !slices.ContainsFunc(p.all, isRecovery)
}

// recordUndo answers the request of a decided operation.
func recordUndo(v *state.View, op *volumes.Operation) (item state.Item) {
	e, isRequested := state.Undos.Get(v, op.Undoes)
	if !isRequested {
		return nil
	}
	e.Value.Refusal = strings.TrimPrefix(op.Error, "on "+volumes.NodeName(v, op.Parts[0].Node)+": ")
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
		e.Value.HostFiles = op.HostFiles()
		svc.Value.Migrated = false
		if !migration.IsCodeOnly(v, op.Stack, e.Value) {
			svc.Value.PreStarted = "" // see repeatPreStart
		}
	}
	if isKnown && (op.Error == "" || hasStoppedMigration) {
		item = append(item, state.Put(op.Undoes, svc.Version, svc.Value))
	}
	return append(item, state.Undos.Put(op.Undoes, e.Version, e.Value))
}

// SelectCopies returns the copies that a request means.
func SelectCopies(v *state.View, ref volumes.CopyRef) ([]state.Copy, error) {
	selected := slices.DeleteFunc(state.CopiesOf(v, ""), func(c state.Copy) bool {
		return c.ID != ref.ID || !c.IsUsable() || ref.Data != "" && c.Volume.Name != ref.Data
	})
	if len(selected) == 0 {
		return nil, refuse.NotFound("copy", ref.ID)
	}
	return selected, nil
}

// PlanCopyRestore returns the operation that puts copies of volumes in place, and the records that pruned ones need.
func PlanCopyRestore(v *state.View, selected []state.Copy) (op volumes.Operation, records state.Item, err error) {
	op = volumes.Operation{Kind: volumes.Restore, Trigger: volumes.Manual}
	for _, c := range selected {
		vol, node := c.Volume, volumes.NodeName(v, c.Volume.Node)
		elsewhere := ""
		for key, e := range v.Volumes.All() {
			if e.Value.Kind == vol.Kind && e.Value.Name == vol.Name {
				elsewhere = key
			}
		}
		switch {
		case v.Volumes.Has(volumes.Key(vol)):
		case elsewhere != "":
			return op, nil, refuse.Conflictf("the copy is on %s, in %s; run `gitopsctl volume move %s %[1]s` first",
				node, c.Path, manifest.ShellWord(elsewhere))
		case c.Kind != state.CopyPruned:
			return op, nil, refuse.Conflictf("volume %s no longer exists; deploy the service that uses it, or take the files "+
				"from %s on %s", vol.Name, c.Path, node)
		default: // no task starts on it until its data is there
			records = slices.Concat(records, state.Item{state.Put(volumes.Key(vol), 0, vol)}, identity.Expect(v, "", vol))
		}
		op.Stack = c.Stack
		op.Parts = append(op.Parts, checkpoint.CopyPart(v, &c))
	}
	op.Images = checkpoint.TargetImages(v, op.Stack)
	return op, records, nil
}

// rollbackCommandFor returns the command that restores a checkpoint, or "" if that would refuse.
func rollbackCommandFor(v *state.View, c *state.Copy) string {
	o, found := migration.DeployedBefore(v, c)
	if !found {
		if len(checkpoint.LackingParts(v, c.ID)) > 0 {
			return ""
		}
		return "gitopsctl volume recover " + c.ID
	}
	stack, _ := coverage.Applied(v, c.Stack)
	name := deployment.RevisionName(stack, state.Applied{Revision: o.Revision, Release: o.Release})
	if _, plan, err := checkpoint.PlanRollback(v, c.Stack, name); err != nil || len(plan.Lacks) > 0 {
		return ""
	}
	return fmt.Sprintf("gitopsctl rollback %s %.8s --with-data", c.Stack, name)
}

// WarnOfNewerData returns the end of the message of a rollback that starts older images on newer data, or "".
func WarnOfNewerData(v *state.View, stack string, to state.Applied) string {
	rel, _ := v.Releases.Get(to.Release)
	current := checkpoint.TargetImages(v, stack)
	for _, name := range rel.Value.Names() {
		spec := v.ServiceSpec(rel.Value.Services[name])
		if c := migration.CheckpointLeftBy(v, stack, spec); c != nil && current[name] != coverage.ImagesOf(spec) {
			joined := strings.Join(checkpoint.JoinedWithOtherImages(spec, current[name]), " and ")
			warning := "; " + cmp.Or(joined, name) + " keeps the data that its newer image has used"
			if command := rollbackCommandFor(v, c); command != "" {
				warning += "; only if it fails on that, run `" + command + "`, which sets aside the writes since the update"
			}
			return warning
		}
	}
	return ""
}

// forgetFailures lets a rollback with data return to specs that have failed on the newer data.
func forgetFailures(v *state.View, op *volumes.Operation) (item state.Item) {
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

// followCopies ends an operation's [volumes.Operation.OldData] when its nodes have deleted the copies.
func (p *planner) followCopies() {
	var listed []state.Copy
	for _, e := range p.all {
		op := e.Value
		if op.Phase != volumes.Done || !op.OldData || len(op.Lost) > 0 {
			continue
		}
		if listed == nil { // few steps need them
			listed = state.CopiesOf(p.v, "")
		}
		if isListed := slices.ContainsFunc(listed, op.HasSetAside); isListed != op.IsListed {
			op.IsListed = isListed
			op.OldData = isListed
			p.items = append(p.items, state.Item{volumes.Operations.Put(op.ID, e.Version, op)})
		}
	}
}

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
