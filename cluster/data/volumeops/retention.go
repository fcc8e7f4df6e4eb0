package volumeops

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file deletes old snapshots after a backup.

const expireTimeout = 6 * time.Hour

// expire deletes temporary and expired snapshots, but only after a successful backup. One that seems to lack the
// data must not displace good ones.
func (j *job) expire(ctx context.Context, index int, part volumes.Part) error {
	policy, succeeded := part.Policy, j.op.Error == "" && part.Snapshot.ID != ""
	hasRules := policy.KeepLast > 0 || policy.KeepWithin > 0
	preuploaded := policy.Consistency == manifest.ConsistencyStopped && !j.op.Cold
	lacksData := part.Snapshot.Suspect != "" && (part.Snapshot.Dump || part.Snapshot.Bytes == 0 || part.FormerPath != "")
	mayExpire := hasRules && !lacksData
	hasWork := mayExpire || preuploaded || part.IsSeparate()
	if !succeeded || !hasWork {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, expireTimeout)
	defer cancel()
	repo, err := j.openRepository(ctx, policy.Repository)
	if err != nil {
		return err
	}
	all, err := repo.AllSnapshots(ctx)
	if err != nil {
		return err
	}
	v, latest := j.View(), j.describe(part)
	series := workflow.JoinSeries(v, j.op.Stack, part, all)
	unusable := workflow.Temporary(series, latest)
	usable := slices.DeleteFunc(slices.Clone(series), func(s api.Snapshot) bool { return slices.Contains(unusable, s.ID) })
	needed := workflow.NeededSnapshots(v)
	expired := slices.DeleteFunc(workflow.Expired(usable, latest, policy), func(id string) bool {
		return lacksData || slices.ContainsFunc(needed, func(prefix string) bool { return strings.HasPrefix(id, prefix) })
	})
	kept := slices.DeleteFunc(slices.Clone(series), func(s api.Snapshot) bool { return slices.Contains(expired, s.ID) })
	if part.IsSeparate() {
		part.Snapshot.Stored = workflow.EstimateStored(kept, latest)
		j.snapshots[index] = part.Snapshot
	}
	if volumes.IsRepositoryInLongUse(v, policy.Repository) { // the next backup catches up
		return nil
	}
	values, err := j.expiredValues(ctx, repo, all, expired)
	if err != nil {
		return err
	}
	expired = append(expired, values...)
	prunes := len(expired) > 0 && !coverage.HasUnfinishedUpload(v, j.Now().Wall)
	return repo.Forget(ctx, append(unusable, expired...), prunes)
}

func isPreupload(s api.Snapshot) bool { return s.Trigger == workflow.Preupload }
