package volumeops

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/restic"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain"
)

// This file uploads a large directory or shared storage while its writers run. That is its snapshot, unless it has a
// database or a file was rewritten meanwhile.

// freeShareDivisor is the part of a local repository's disk that such an upload leaves to other backups.
const freeShareDivisor = 10

// findings is what a walk over a separate part has found after its upload.
type findings struct {
	size        volumes.Size
	survey      survey
	isRewritten bool
}

// pauseError says why an upload gives way to other backups.
type pauseError string

func (e pauseError) Error() string { return string(e) }

// withoutRepositories leaves out of a separate part the repositories that its last measurement has found.
func (j *job) withoutRepositories(part volumes.Part) volumes.Part {
	if part.IsSeparate() && len(part.Volumes) > 0 {
		size, _ := workflow.SizeOf(j.View(), part, part.Volumes[0])
		part.LeaveOut(part.Volumes[0], size.Repositories)
	}
	return part
}

func (j *job) uploadSeparately(
	ctx context.Context, repo *restic.Repository, s *api.Snapshot, part volumes.Part, places []*place,
) (taken volumes.PartSnapshot, err error) {
	if err := j.dropHeadStart(part); err != nil { // of an attempt that a restore has interrupted
		return taken, err
	}
	repo.LockWait = expireTimeout
	c := coverage.New(j.View())
	record := c.UploadOf(j.op.Stack, part)
	s.DiskBytes = map[string]int64{api.SnapshotVolumeName(part.Volumes[0]): record.DiskBytes}
	upload := func(ctx context.Context) (err error) {
		taken, err = j.uploadLive(ctx, repo, s, part, places, record.DatabaseBytes > 0)
		return err
	}
	if !strings.HasPrefix(repo.URL, "/") || !c.MayPause(j.op.Stack, part) {
		err = upload(ctx)
		return taken, err
	}
	var needed int64
	if isFresh := !c.HasSnapshot(j.op.Stack, part) && !record.Upload.IsResumed; isFresh && !j.interrupted {
		needed = record.DiskBytes
	}
	if err = checkFreeShare(repo, needed); err == nil {
		err = withCheck(ctx, func() error { return checkFreeShare(repo, 0) }, upload)
	}
	if pause, isPaused := errors.AsType[pauseError](err); isPaused {
		return volumes.PartSnapshot{Paused: pause.Error()}, nil
	}
	return taken, err
}

// checkFreeShare returns a [pauseError] if more bytes would leave too little of a local repository's disk.
func checkFreeShare(repo *restic.Repository, bytes int64) error {
	size, free, _ := diskSpace(repo.URL) // restic reports a directory that is missing
	if size == 0 || free-bytes >= size/freeShareDivisor {
		return nil
	}
	return pauseError(fmt.Sprintf("it would leave less than %s free in repository %s", plain.Size(size/freeShareDivisor), repo.Name))
}

// uploadLive returns the snapshot, or asks for a stop.
func (j *job) uploadLive(
	ctx context.Context, repo *restic.Repository, s *api.Snapshot, part volumes.Part, places []*place, hasDatabase bool,
) (taken volumes.PartSnapshot, err error) {
	mayStop := part.Policy.Consistency == manifest.ConsistencyStopped
	ahead := j.headStartOf(part)
	ahead.observe(places)
	s.Consistency = manifest.ConsistencyLive
	switch {
	case hasDatabase && mayStop:
		err = j.prepareStop(ctx, repo, s, part, places)
	case hasDatabase:
		err = j.backUpChanges(ctx, repo, s, part, places)
	default: // the one walk comes afterward
		err = j.backUpFiles(ctx, repo, s, places, restic.Input{Parent: workflow.ParentOf(j.View(), j.op.Stack, part)})
	}
	hasVanishedFiles := errors.Is(err, restic.ErrIncomplete)
	if err != nil && !(hasVanishedFiles && mayStop) {
		return taken, forgetIfIncomplete(ctx, repo, s, err)
	}
	if ahead.found, err = j.inspectUpload(ctx, part, ahead); err != nil {
		return taken, err
	}
	found := ahead.found
	isConsistent := !hasDatabase && found.size.DatabaseBytes == 0 && !found.isRewritten && !hasVanishedFiles
	if !mayStop || isConsistent {
		j.sizes = map[string]volumes.Size{volumes.Key(part.Volumes[0]): found.size}
		return volumes.PartSnapshot{ID: s.ID, Time: s.Time, Bytes: s.Bytes, Suspect: j.checkFiles(part, found.survey)}, nil
	}
	if !hasDatabase && found.size.DatabaseBytes > 0 { // a new one, which the stop must not have to read whole
		err = j.prepareStop(ctx, repo, s, part, places)
	} else if !hasDatabase {
		ahead.parent = s.ID
	}
	return volumes.PartSnapshot{NeedsStop: true}, err
}

// inspectUpload measures a separate part, and finds out whether its upload may have read a file that was changing. One
// that is new since then does not count, because the next backup completes it.
func (j *job) inspectUpload(ctx context.Context, part volumes.Part, ahead *headStart) (found *findings, err error) {
	p, err := j.locateIn(&j.op, part, part.Volumes[0])
	if err != nil {
		return nil, err
	}
	found = &findings{}
	databases := pathSet{}
	began := ahead.settled.Add(coarsestTimestamp - clockTick)
	if !ahead.areTimesReliable {
		began = ahead.settled
	}
	found.size, err = j.measurePlace(ctx, p, func(f walkedFile, _ int64) bool {
		if f.IsDir() {
			return true
		}
		found.survey.files++
		databases.addDatabase(f)
		isMapped, isOpen := ahead.written[f.inode()]
		if isOpen {
			_ = advanceChangeTime(ctx, f) // for the next reading
		}
		found.isRewritten = found.isRewritten || isMapped || p.isRewritten(f, began)
		return true
	})
	databases.eachFile(ctx, p, func(f walkedFile) {
		found.size.DatabaseBytes += f.Size()
		found.survey.database = f.Name()
	})
	found.survey.bytes = found.size.DiskBytes
	return found, errors.Join(err, ctx.Err())
}

// isRewritten reports whether a file existed before a time, and was written after it.
func (p *place) isRewritten(f walkedFile, since time.Time) bool {
	if f.ModTime().Before(since) || time.Unix(f.stat().Ctim.Unix()).Before(since) {
		return false
	}
	times, exists := p.timesOf(f.rel)
	return exists && times.Born.Before(since)
}

// measureOnce is [measure], unless the upload of a separate part has done that before the stop.
func (j *job) measureOnce(ctx context.Context, s *api.Snapshot, part volumes.Part, places []*place) survey {
	found := j.headStartOf(part).found
	if found == nil {
		return measure(ctx, s, places)
	}
	s.DiskBytes = map[string]int64{api.SnapshotVolumeName(part.Volumes[0]): found.size.DiskBytes}
	j.sizes = map[string]volumes.Size{volumes.Key(part.Volumes[0]): found.size}
	return found.survey
}
