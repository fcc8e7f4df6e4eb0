// Package volumeops backs up, restores and moves volumes.
//
// Package workflow makes the decisions. This package proposes them on the leader, does each node's share
// of the work, and serves the API. Backups are restic snapshots; a move copies from node to node.
//
// A state.Hold keeps services stopped during an operation, and a worker.Sandbox rehearses restores.
package volumeops

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/data/restic"
	"github.com/gitopsd/gitopsd/cluster/data/volumestatus"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
)

// Config holds what the feature needs besides its host.
type Config struct {
	DataRoot string
	CacheDir string // for restic
	Cluster  api.Backups
}

type service struct {
	feature.Host
	cfg     Config
	keeper  *keeper
	queries chan struct{} // limits the restic processes that API requests start
	senders sync.Map      // *sender by senderKey

	headStarts   sync.Map      // *headStart by copyDir
	served       sync.Map      // *servedMount by the name of its volume
	measurements sync.Map      // *measurement
	walks        chan struct{} // limits the measurements that API requests start

	areCopiesPublished atomic.Bool // the last attempt has succeeded
}

const maxQueries = 2

// New returns the feature.
func New(host feature.Host, cfg Config) feature.Feature {
	s := &service{Host: host, cfg: cfg, queries: make(chan struct{}, maxQueries), walks: make(chan struct{}, maxWalks)}
	s.keeper = newKeeper(s)
	return feature.Feature{
		Controllers: []control.Controller{
			control.OnLeader("volume operations", s.runLeader),
			control.OnLeader("state keys", s.runStateKeys),
			control.OnNode("volume agent", s.runAgent),
			control.OnNode("snapshot presence", s.runPresenceLoop),
			control.OnNode("copies of data", s.keeper.runSweeper),
			control.OnNode("withheld tasks", s.keeper.runWithholding),
			control.OnNode("links of host paths", s.keeper.runLinkSurvey),
		},
		Operations: []feature.Operation{
			feature.On(api.AddRepository, s.addRepository),
			feature.On(api.RemoveRepository, s.removeRepository),
			feature.On(api.BackUpVolumes, s.startBackup),
			feature.On(api.VerifyVolumes, s.useSnapshots),
			feature.On(api.RehearseRestore, s.startRehearsal),
			feature.On(api.RecoverVolumes, s.startRecovery),
			feature.On(api.RestoreVolumes, s.useSnapshots),
			feature.On(api.RestorePath, s.startExtraction),
			feature.On(api.ImportVolumes, s.useSnapshots),
			feature.On(api.RollBackWithData, s.startRollback),
			feature.On(api.MoveVolume, s.startMove),
			feature.On(api.CancelVolumeOperation, s.cancel),
			feature.On(api.DiscardOldData, s.discard),
			feature.On(api.RecoverCopy, s.recoverCopy),
			feature.On(api.DiscardCopy, s.discardCopy),
		},
		Routes: []api.Route{
			api.ListRepositories.Handle(s.listRepositories),
			api.PrepareRepository.Handle(s.prepareRepository),
			api.NewStateKey.Handle(s.newStateKey),
			api.NodeRepository.Handle(s.serveCredentials),
			api.NodeGenerated.Handle(s.serveValues),
			api.ListSnapshots.Handle(s.listSnapshots),
			api.ListVolumeBackups.Handle(s.listBackups),
			api.ListDataStatus.Handle(s.listDataStatus),
			api.ListVolumeOperations.Handle(s.listOperations),
			api.PlanDataRollback.Handle(s.planRollback),
			api.ListCopies.Handle(s.listCopies),
			api.NodeCheckpoint.Handle(s.keeper.serveCheckpoint),
			api.NodeCheckpointObstacles.Handle(s.serveObstacles),
			api.NodeVolumeCopy.HandleStream(s.sendVolume),
		},
		Metrics: func(emit api.Emit) { volumestatus.Metrics(s.View(), emit) },
		Notices: s.notices,
	}
}

// CheckRestic returns the version of restic, or why it cannot be used and how to fix that.
func CheckRestic(ctx context.Context) (version, fix string, err error) {
	version, err = restic.Version(ctx)
	return version, restic.InstallHint, err
}

// watcher tracks whether log entries concern volume operations.
type watcher struct {
	seen   uint64
	stacks map[string]bool // with backup policies
	active bool            // an operation is in progress
	awaits bool            // a recovery waits for its lost node
}

// observe reports whether the changes up to a view call for a step.
func (w *watcher) observe(v *state.View) bool {
	stacks, complete := v.Since(w.seen, "stacks")
	due := !complete || w.seen == 0
	if due {
		stacks, w.stacks = v.Stacks.Keys(), map[string]bool{}
	}
	services, _ := v.Since(w.seen, "services")
	for _, key := range slices.Concat(stacks, services) {
		stack, _, _ := strings.Cut(key, "/")
		due = due || w.stacks[stack] || v.Stacks.Ref(stack) == nil
		if delete(w.stacks, stack); coverage.HasBackups(v, stack) {
			w.stacks[stack], due = true, true
		}
	}
	if volumes.Operations.Changed(v, w.seen) {
		due, w.active, w.awaits = true, false, false
		for _, e := range volumes.Operations.All(v) {
			w.active, w.awaits = w.active || e.Value.Phase != volumes.Done, w.awaits || e.Value.Unretired
		}
	}
	if nodes, _ := v.Since(w.seen, "nodes"); len(nodes) > 0 && (w.awaits || workflow.AwaitsNode(v)) {
		due = true
	}
	requested := state.FinalSnapshots.Changed(v, w.seen)
	due = due || w.active || requested || workflow.HaveCopiesChanged(v, w.seen)
	w.seen = v.Index
	return due
}

func (s *service) runLeader(ctx context.Context, l control.Leader) error {
	var w watcher
	var next nextStep
	work := periodic.OnChange("data-operations", l)
	return work.Run(ctx, func(ctx context.Context, v *state.View) (_ time.Duration, err error) {
		if !next.wake.IsZero() && !l.Now().Log.Before(next.wake) {
			next = nextStep{isDue: true}
		}
		if (w.observe(v) || next.isDue) && (len(w.stacks) > 0 || v.Records.Len() > 0) {
			next, err = s.step(ctx, l, state.Keys(w.stacks))
		}
		return periodic.Left(l.Now().Log, next.wake), err
	})
}

// nextStep says when the leader steps again, apart from the changes that the watcher observes.
type nextStep struct {
	isDue bool      // with the next entry of the log
	wake  time.Time // log time; zero = never
}

// step proposes the next changes.
func (s *service) step(ctx context.Context, l control.Leader, stacks []string) (nextStep, error) {
	var next nextStep
	err := l.Do(ctx, func() error {
		v, now := l.View(), l.Now()
		items, wake := workflow.Step(v, now, s.ID, stacks)
		next = nextStep{isDue: len(items) > 0, wake: wake}
		return l.ProposePlan(ctx, &plan.Plan{Items: items}, v)
	})
	if err != nil {
		return nextStep{}, err
	}
	return next, s.rollBackStacks(ctx, l)
}

// rollBackStacks pins stacks whose data has been swapped. The holds were checked before the stop, so it forces the
// ordinary operation, which then keeps the values that belong to that data. That applies policy again.
func (s *service) rollBackStacks(ctx context.Context, l control.Leader) error {
	v := l.View()
	for id, e := range volumes.Operations.All(v) {
		op := e.Value
		if op.Phase != volumes.RollingBack || op.Abort != "" || workflow.IsRolledBack(v, &op) {
			continue
		}
		stack, _ := v.Stacks.Get(op.Stack)
		_, err := s.Backend.Operate(ctx, api.Operation{
			ID: "volume-" + id, Kind: api.OpRollback, Actor: op.Actor, Stack: op.Stack, Force: true,
			Revision: deployment.RevisionName(&stack.Value, *op.Rollback), Reason: "the data is being restored, by " + op.Actor,
		})
		switch {
		case workflow.IsRolledBack(l.View(), &op):
			continue
		case err == nil:
			op.Abort = "the stack was unpinned or removed during the rollback"
		case slices.Contains([]api.Kind{api.Conflict, api.Denied, api.NotFound, api.Invalid}, api.KindOf(err)):
			op.Abort = "the rollback was refused: " + err.Error()
		default:
			return err
		}
		err = control.ProposeAll(ctx, l, "leader", []state.Item{{volumes.Operations.Put(id, e.Version, op)}})
		if err != nil && !errors.Is(err, control.ErrConflict) {
			return err
		}
	}
	return nil
}
