package volumeops

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/data/restic"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// This file is a node's share of keeping generated values with snapshots. Only servers can read those values, so each
// step is a request to the leader; see generated_leader.go.

// valuesTimeout is how long a restore of files keeps the service stopped while the stack gets the snapshot's values.
const valuesTimeout = 2 * time.Minute

// hasMemory reports whether the operation's stack may have generated values that the leader can provide.
func (j *job) hasMemory() bool {
	v := j.View()
	return v.Format >= state.CausesFormat && v.Secrets.Ref(manifest.RememberedName(j.op.Stack)) != nil
}

// requestValues has the leader do the current phase's step for a part. All steps can be repeated.
func (j *job) requestValues(ctx context.Context, step api.GeneratedStep) (res api.GeneratedStepResult, err error) {
	ctx, cancel := context.WithTimeout(ctx, credentialsTimeout)
	defer cancel()
	local := func(ctx context.Context, step api.GeneratedStep) (api.GeneratedStepResult, error) {
		return j.stepValues(ctx, j.ID, step)
	}
	for step.Operation = j.op.ID; ; ctxtime.Sleep(ctx, reportRetry) { // the leader may change
		leader, _ := j.Fresh.Voters()
		res, err = peer.Call(ctx, j.Peers.Node(leader), api.NodeGenerated.Call, step, local)
		if err == nil {
			return res, nil
		} else if ctx.Err() != nil || api.KindOf(err) == api.Invalid {
			return res, fmt.Errorf("generated values: %w", err)
		}
	}
}

// saveValues stores the generated values that the snapshot s will need.
func (j *job) saveValues(ctx context.Context, repo *restic.Repository, s *api.Snapshot, index int) error {
	if !j.hasMemory() || s.Replica == volumes.ClusterState {
		return nil
	}
	res, err := j.requestValues(ctx, api.GeneratedStep{Part: index})
	if err != nil || res.Values == nil {
		return err
	}
	return repo.BackupValues(ctx, s, res.Values)
}

// expiredValues returns the snapshots of generated values that the services of the expired snapshots no longer need.
func (j *job) expiredValues(
	ctx context.Context, repo *restic.Repository, all []api.Snapshot, expired []string,
) (ids []string, err error) {
	if !j.hasMemory() {
		return nil, nil
	}
	var remaining []api.Snapshot
	owners := map[[3]string]bool{}
	stacks := map[string]bool{}
	for _, s := range all {
		if slices.Contains(expired, s.ID) {
			owners[[3]string{s.Cluster, s.Stack, s.Service}] = true
			stacks[s.Stack] = true
		} else {
			remaining = append(remaining, s)
		}
	}
	for stack := range stacks {
		stored, err := repo.ValueSnapshots(ctx, stack)
		if err != nil {
			return nil, err
		}
		for _, values := range stored {
			_, isRecent := volumes.Operations.Get(j.View(), values.Operation) // its snapshot may not have been listed
			isNeeded := slices.ContainsFunc(remaining, func(s api.Snapshot) bool { return restic.BelongsTo(values, s) })
			if owners[[3]string{values.Cluster, stack, values.Service}] && !isRecent && !isNeeded {
				ids = append(ids, values.ID)
			}
		}
	}
	return ids, nil
}

// stageValues hands the values of a snapshot to the leader. It returns a warning if the data may lack some.
func (j *job) stageValues(ctx context.Context, repo *restic.Repository, s api.Snapshot, index int) (warning string, err error) {
	if !j.hasMemory() {
		return "", nil
	}
	values, err := repo.ValuesOf(ctx, s)
	if err != nil {
		return "", err
	}
	res, err := j.requestValues(ctx, api.GeneratedStep{Part: index, Snapshot: &s, Values: values})
	return res.Warning, err
}

// swapValues applies the staged values, and waits until the service would start with them. A dump cannot be loaded
// without them, because the service initializes its empty volumes with the values that it starts with.
func (j *job) swapValues(ctx context.Context, index int, part volumes.Part) error {
	if !workflow.HasStagedValues(j.View(), j.op.ID) {
		return nil
	}
	res, err := j.requestValues(ctx, api.GeneratedStep{Part: index})
	if err != nil || j.op.Rollback != nil { // the earlier release has the values of its time
		return err
	}
	limit, cause := valuesTimeout, "the stack is being deployed with the generated values of the snapshot"
	if part.Snapshot.Dump {
		limit = readyTimeout
	}
	j.waiting.Store(&cause)
	waiting, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	isDeployed := func(v *state.View) bool {
		return v.Index >= res.Index && sealedvalues.HasDeployedMemory(v, j.op.Stack) && workflow.HasAppliedSpec(v, part, j.op.Stack)
	}
	control.Until(waiting, j.State, func(v *state.View) bool { return isDeployed(v) || whyFrozen(v, j.op.Stack) != "" })
	if v := j.View(); !isDeployed(v) {
		why := cmp.Or(whyFrozen(v, j.op.Stack), "see `gitopsctl status "+j.op.Stack+"`")
		problem := fmt.Sprintf("the data needs the generated values of its snapshot, but %s was not deployed with them; %s", j.op.Stack, why)
		if part.Snapshot.Dump || ctx.Err() != nil {
			return api.Conflictf("%s", problem)
		}
		part.Snapshot.Suspect = joinWarnings(part.Snapshot.Suspect, problem)
		j.snapshots[index] = part.Snapshot
	}
	return nil
}

// revertValues brings back the values that swapValues has replaced.
func (j *job) revertValues(ctx context.Context, index int) (err error) {
	if workflow.HasStagedValues(j.View(), j.op.ID) {
		_, err = j.requestValues(ctx, api.GeneratedStep{Part: index})
	}
	return err
}

// whyFrozen returns what keeps a stack from taking new values until a user acts, or "".
func whyFrozen(v *state.View, stack string) string {
	if e, _ := v.Stacks.Get(stack); e.Value.Pinned != nil {
		return "run `gitopsctl unpin " + stack + "`"
	} else if e.Value.Suspended != nil {
		return "run `gitopsctl resume " + stack + "`"
	}
	return ""
}

func joinWarnings(all ...string) string {
	return strings.Join(slices.DeleteFunc(slices.Clone(all), func(s string) bool { return s == "" }), "; ")
}
