package volumeops

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file is the leader's share of keeping generated values with snapshots. A restore stages two edits for each
// release that changes: one is queued when the data is swapped, and the other if that is reverted.

const (
	doSuffix   = ".do"
	undoSuffix = ".undo"
)

// stagedEdit is an edit with the names of the keys that it changes.
type stagedEdit struct {
	Edit  manifest.GeneratedEdit
	Names []string
}

func (s *service) serveValues(ctx context.Context, _ api.Reader, step api.GeneratedStep) (api.GeneratedStepResult, error) {
	return s.stepValues(ctx, api.CallerOf(ctx).Node, step)
}

// stepValues does what the phase of an operation calls for, if the node has the part.
func (s *service) stepValues(ctx context.Context, node string, step api.GeneratedStep) (res api.GeneratedStepResult, err error) {
	v := s.View()
	e, _ := volumes.Operations.Get(v, step.Operation)
	op := &e.Value
	if step.Part < 0 || step.Part >= len(op.Parts) || op.Parts[step.Part].Node != node || op.IsDecided() {
		return res, api.Deniedf("", "this node has no such work in progress")
	}
	part := op.Parts[step.Part]
	memory, err := s.Secrets.Memory(v, op.Stack)
	if owner := sealedvalues.MemoryOwner(v, op.Stack); err != nil || owner != part.Source && owner != "" {
		return res, err
	}
	switch isRestore := op.Kind == volumes.Restore; {
	case op.Kind == volumes.Backup:
		if saved := memory.Save(part.Service); saved != nil {
			res.Values, err = json.Marshal(saved)
		}
	case isRestore && op.Phase == volumes.Preparing && step.Snapshot != nil:
		res.Warning, err = s.stageEdits(ctx, op, part, memory, step)
	case isRestore && op.Phase == volumes.Swapping:
		err = s.queueEdits(ctx, op, part, doSuffix)
	case isRestore && op.Phase == volumes.Reverting:
		err = s.queueEdits(ctx, op, part, undoSuffix)
	default:
		err = api.Conflictf("operation %s is %s", op.ID, op.Phase)
	}
	res.Index = s.View().Index
	return res, err
}

// stageEdits stores what a restore must change, and returns a warning about the values that it cannot bring back.
func (s *service) stageEdits(
	ctx context.Context, op *volumes.Operation, part volumes.Part, memory *manifest.GeneratedMemory, step api.GeneratedStep,
) (warning string, err error) {
	v, from := s.View(), step.Snapshot
	cluster, _ := v.Clusters.Get("cluster")
	isRebuild := from.Cluster != cluster.Value.ID
	warn := func(format string, args ...any) string {
		return fmt.Sprintf("snapshot %.8s ", from.ID) + fmt.Sprintf(format, args...) + "; if the data needs an earlier " +
			"password or key, supply it with `gitopsctl secret generated set " + op.Stack + " SECRET KEY`"
	}
	if step.Values == nil {
		stored, _ := v.Secrets.Get(manifest.RememberedName(op.Stack))
		isUnchanged := !isRebuild && from.Stack == op.Stack && !stored.Value.SetAt.IsZero() &&
			s.Now().Wall.Add(stored.Value.SetAt.Sub(s.Now().Log)).Before(from.Time)
		if isUnchanged || memory.Save(part.Service) == nil {
			return "", nil
		}
		return warn("has no generated values, and those of %s may have been others when it was taken", op.Stack), nil
	}
	if from.Source != part.Source {
		return warn("has generated values, which stay with source %s", from.Source), nil
	}
	var saved manifest.SavedValues
	if json.Unmarshal(step.Values, &saved) != nil {
		return "", api.Invalidf("those of snapshot %.8s have an unknown format; upgrade gitopsd", from.ID)
	}
	changes, lost := memory.Restore(&saved, from.Service, part.Service, isRebuild && from.Stack == op.Stack)
	if why := whyFrozen(v, op.Stack); why != "" && len(changes) > 0 && op.Rollback == nil &&
		from.Consistency == manifest.ConsistencyDump {
		return "", api.Invalidf("%s must be deployed with those of the snapshot; %s first", op.Stack, why)
	}
	for _, c := range changes {
		name := workflow.StagedValuesOf(op.ID) + manifest.Hash(c.Do.Into)[:16]
		for _, staged := range []struct {
			suffix string
			edit   manifest.GeneratedEdit
		}{{doSuffix, c.Do}, {undoSuffix, c.Undo}} { // a log entry has room for only one
			sealed, err := s.Secrets.SealJSON(name+staged.suffix, stagedEdit{staged.edit, c.Names})
			if err == nil {
				err = control.ProposeAll(ctx, s, "leader", []state.Item{{state.Set(sealed.Name, sealed)}})
			}
			if err != nil {
				return "", err
			}
		}
	}
	if len(lost) > 0 {
		return warn("has generated values of %s, which the chart of %s does not generate", state.ListSome(lost), part.Service), nil
	}
	return "", nil
}

// queueEdits queues the staged edits of one kind, each once. An edit is undone only if it was queued.
func (s *service) queueEdits(ctx context.Context, op *volumes.Operation, part volumes.Part, suffix string) error {
	v := s.View()
	for name, e := range v.Secrets.Below(workflow.StagedValuesOf(op.ID)) {
		base, isWanted := strings.CutSuffix(name, suffix)
		if !isWanted || suffix == undoSuffix && v.Secrets.Ref(base+doSuffix) != nil {
			continue
		}
		var staged stagedEdit
		if err := s.Secrets.Decode(e.Value, &staged); err != nil {
			return err
		}
		change, err := s.Secrets.QueueEdit(part.Source, op.Stack, staged.Edit)
		if err != nil {
			return err
		}
		what := "the generated values of release " + staged.Edit.Into
		if len(staged.Names) > 0 {
			what += " (" + state.ListSome(staged.Names) + ")"
		}
		message := "restored " + what + " from the snapshot"
		if suffix == undoSuffix {
			message = "brought back " + what + ", because the restore failed"
		}
		event := state.Event{
			Time: s.Now().Wall.UTC(), Kind: "generated.restore", Stack: op.Stack, Actor: op.Actor,
			Reason: state.Reason{ID: control.ReasonByOperator, Message: message},
		}
		item := state.Item{change, state.Delete[state.Secret](name, e.Version), state.Set(state.EventKey(s.Now().Log, 0), event)}
		if err := control.ProposeAll(ctx, s, "leader", []state.Item{item}); err != nil {
			return err
		}
	}
	return nil
}
