package volumeops

import (
	"context"
	"errors"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/data/volumestatus"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file handles the requests that start, change and list operations.

// maxUnfinished limits the operations of a stack that requests can queue up.
const maxUnfinished = 100

func (s *service) enqueue(
	ctx context.Context, r feature.Request, kind volumes.OperationKind, stack, summary string, changes ...state.Change,
) (api.Result, error) {
	if err := checkNotEjected(s.View(), kind, stack); err != nil {
		return api.Result{}, err
	}
	others := slices.DeleteFunc(volumes.AllOperations(s.View()), func(e state.Entry[volumes.Operation]) bool {
		return e.Value.Stack != stack || e.Value.IsDecided()
	})
	if len(others) >= maxUnfinished {
		return api.Result{}, api.Conflictf("%s has %d unfinished volume operations; wait for them, or cancel some",
			stack, len(others))
	}
	return r.Commit(ctx, "started the "+summary, changes...)
}

func (s *service) start(ctx context.Context, r feature.Request, op volumes.Operation) (api.Result, error) {
	op.ID, op.Actor = api.VolumeOperationID(r.ID), r.Actor
	return s.enqueue(ctx, r, op.Kind, op.Stack, op.Summary(s.View()), volumes.CreateOperation(op, s.Now()))
}

// checkNotEjected refuses to save or move the stale data of an ejected stack, or to touch the host paths that Docker uses.
func checkNotEjected(v *state.View, kind volumes.OperationKind, stack string) error {
	needsCurrentData := kind != volumes.Verify
	if needsCurrentData && v.IsEjected(stack) {
		return api.Conflictf("%s was ejected, so Docker has its data; run `gitopsctl adopt` first", stack)
	}
	return nil
}

func (s *service) startBackup(ctx context.Context, r feature.Request, in api.VolumeSelection) (api.Result, error) {
	if err := s.recordVolumes(ctx, r); err != nil {
		return api.Result{}, err
	}
	isSelected := func(vol state.Volume) bool {
		return len(in.Volumes) == 0 || slices.Contains(in.Volumes, volumes.Key(vol))
	}
	parts := slices.DeleteFunc(coverage.CandidatesOf(s.View(), r.Stack), func(p volumes.Part) bool {
		return !slices.ContainsFunc(p.Volumes, isSelected) && !slices.Contains(in.Volumes, state.ServiceKey(r.Stack, p.Service))
	})
	if len(parts) == 0 {
		return api.Result{}, api.Conflictf("%s has no such volume that is backed up; %s", r.Stack, api.UnsavedDataHint)
	}
	base := volumes.Operation{ID: api.VolumeOperationID(r.ID), Trigger: volumes.Manual, Actor: r.Actor,
		Stack: r.Stack}
	base.IsConfirmed = in.Confirm && s.View().Format >= state.LargeDataFormat
	due := workflow.WithoutWaiting(coverage.New(s.View()), base, parts, s.Now().Wall)
	if len(due) == 0 { // the caller still gets an operation to wait for
		due = parts[:1]
		due[0].Volumes = nil
	}
	parts = due
	return s.enqueue(ctx, r, volumes.Backup, r.Stack, "backup of "+r.Stack,
		workflow.CreateBackups(base, parts, s.ID, s.Now())...)
}

// recordVolumes records the host paths of a stack that would get their records only seconds after a deployment.
func (s *service) recordVolumes(ctx context.Context, r feature.Request) error {
	var items []state.Item
	for _, vol := range volumes.Unrecorded(s.View()) {
		if vol.Stack == r.Stack && vol.Kind == manifest.MountBind {
			items = append(items, state.Item{state.Put(volumes.Key(vol), 0, vol)})
		}
	}
	if err := control.ProposeAll(ctx, r.Leader, "leader", items); !errors.Is(err, control.ErrConflict) {
		return err
	}
	return nil
}

// useSnapshots starts a verification or restore. The node checks who owns the snapshots.
func (s *service) useSnapshots(ctx context.Context, r feature.Request, in api.SnapshotSelection) (api.Result, error) {
	parts, err := workflow.SelectParts(s.View(), r.Stack, in)
	if err != nil {
		return api.Result{}, err
	}
	op := volumes.Operation{Kind: volumes.Restore, Trigger: volumes.Manual, Stack: r.Stack, Parts: parts}
	op.Foreign = r.Kind == api.ImportVolumes.Kind
	if r.Kind == api.VerifyVolumes.Kind {
		op.Kind = volumes.Verify
	}
	if !r.Force {
		workflow.KeepHostPaths(s.View(), &op)
	}
	if err := workflow.CheckWritable(s.View(), &op); err != nil {
		return api.Result{}, err
	}
	return s.start(ctx, r, op)
}

func (s *service) startRehearsal(ctx context.Context, r feature.Request, in api.Rehearsal) (api.Result, error) {
	op, err := workflow.PlanRehearsal(s.View(), r.Stack, in)
	if err != nil {
		return api.Result{}, err
	}
	return s.start(ctx, r, op)
}

func (s *service) startRecovery(
	ctx context.Context, r feature.Request, in api.SnapshotSelection,
) (res api.Result, err error) {
	v, recovery := s.View(), workflow.Recovery{SnapshotSelection: in, Force: r.Force}
	if r.Node != "" {
		if recovery.To, err = api.FindNode(v, r.Node); err != nil {
			return res, err
		}
	}
	op, err := workflow.PlanRecovery(v, s.Now(), r.Stack, recovery)
	if err != nil {
		return res, err
	}
	return s.start(ctx, r, op)
}

func (s *service) planRollback(_ context.Context, r api.Reader, q api.DataRollbackQuery) (api.DataRollback, error) {
	if _, err := r.Stacks(q.Stack); err != nil {
		return api.DataRollback{}, err
	}
	_, plan, err := volumestatus.PlanRollback(s.View(), q.Stack, q.Revision)
	return plan, err
}

func (s *service) startRollback(ctx context.Context, r feature.Request, in api.VolumeOperationRef) (api.Result, error) {
	op, plan, err := volumestatus.PlanRollback(s.View(), r.Stack, r.Revision)
	if err != nil {
		return api.Result{}, err
	}
	if volumes.NeedsPartial(plan.Lacks) && !in.Partial {
		return api.Result{}, api.PartialRestoreError(plan.Lacks)
	}
	if plan.Backup != in.ID {
		return api.Result{}, api.Conflictf("the snapshot to restore is not the one that was confirmed; try again")
	}
	op.IsPartial = in.Partial && s.View().Format >= state.LargeDataFormat
	return s.start(ctx, r, op)
}

func (s *service) startMove(ctx context.Context, r feature.Request, in api.VolumeMove) (res api.Result, err error) {
	v, to := s.View(), ""
	if r.Node != "" {
		if to, err = api.FindNode(v, r.Node); err != nil {
			return res, err
		}
	}
	op, err := workflow.PlanMove(v, s.Now(), r.Volume, to)
	if err != nil {
		return res, err
	}
	op.Cold = in.Cold
	return s.start(ctx, r, op)
}

func (s *service) cancel(ctx context.Context, r feature.Request, in api.VolumeOperationRef) (api.Result, error) {
	e, ok := volumes.Operations.Get(s.View(), in.ID)
	op := e.Value
	if !ok || (r.Stack != "" && r.Stack != op.Stack) {
		return api.Result{}, api.NotFoundf("volume operation", in.ID, nil)
	}
	summary, err := workflow.Cancel(s.View(), &op, s.Now(), r.Actor, r.Force)
	if err != nil {
		return api.Result{}, err
	}
	return r.Commit(ctx, summary, volumes.Operations.Put(op.ID, e.Version, op))
}

func (s *service) discard(ctx context.Context, r feature.Request, in api.VolumeOperationRef) (api.Result, error) {
	e, _ := volumes.Operations.Get(s.View(), in.ID)
	op := e.Value
	if !op.OldData || op.Phase != volumes.Done {
		return api.Result{}, api.Conflictf("operation %.40q keeps no old data or is not done; "+
			"see `gitopsctl volume operations`", in.ID)
	}
	op.Phase, op.Since, op.Warning = volumes.Discarding, s.Now().Log, ""
	return r.Commit(ctx, "deleting the old data of the "+op.Summary(s.View()),
		volumes.Operations.Put(op.ID, e.Version, op))
}

func (s *service) listOperations(_ context.Context, r api.Reader, q api.StackQuery) ([]api.VolumeOperation, error) {
	v, all := s.View(), []api.VolumeOperation{}
	for _, e := range volumes.AllOperations(v) { // includes removed stacks
		if stack := e.Value.Stack; r.Sees(stack) && (q.Stack == "" || q.Stack == stack) {
			all = append(all, volumestatus.OfOperation(v, &e.Value))
		}
	}
	return all, nil
}

func (s *service) listBackups(_ context.Context, r api.Reader, q api.StackQuery) ([]api.VolumeBackup, error) {
	stacks, err := r.Stacks(q.Stack)
	v, all := s.View(), []api.VolumeBackup{}
	for _, stack := range stacks {
		all = append(all, volumestatus.Backups(v, s.Now(), stack)...)
	}
	return all, err
}
