package volumeops

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/restic"
	"github.com/gitopsd/gitopsd/cluster/disk/filetree"
	"github.com/gitopsd/gitopsd/cluster/disk/openfiles"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// This file makes a backup read only the files that may have changed. restic goes by timestamps, which miss some writes
// through memory mappings. So the node advances the change time of each file that may have had one.

// coarsestTimestamp is that of the file systems that store the least.
const coarsestTimestamp = 2 * time.Second

// observe notes what a later pass needs to know about the time before the first one.
func (h *headStart) observe(places []*place) {
	h.settled, h.areTimesReliable = settle(places)
	h.written = map[openfiles.Inode]bool{}
	_ = openfiles.Each(func(_ uint64, isWritable bool) bool { return isWritable }, func(use openfiles.Use) {
		if use.IsWritable {
			h.written[use.Inode] = h.written[use.Inode] || use.IsMapped
		}
	})
}

// settle flushes the places, and returns a time before that. If the times are reliable, each later write through a
// memory mapping updates a file's change time at least once.
func settle(places []*place) (earliest time.Time, isReliable bool) {
	earliest = time.Now().Add(-coarsestTimestamp)
	reliable := []int64{unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC}
	for _, p := range places {
		var info unix.Statfs_t
		if unix.Statfs(p.outside(p.path), &info) != nil || !slices.Contains(reliable, info.Type) {
			return earliest, false
		}
		if _, err := filetree.Flush(p.outside(p.path)); err != nil {
			return earliest, false
		}
	}
	return earliest, true
}

// backUpChanges takes a snapshot of files. It compares them with the earlier pass of this backup, or else with the last
// backup.
func (j *job) backUpChanges(ctx context.Context, repo *restic.Repository, s *api.Snapshot, part volumes.Part, places []*place) error {
	ahead := j.headStartOf(part)
	if ahead.written == nil {
		ahead.observe(places)
	}
	in := restic.Input{Parent: cmp.Or(ahead.parent, workflow.ParentOf(j.View(), j.op.Stack, part))}
	ahead.hasMarks = false
	if slices.ContainsFunc(places, func(p *place) bool { return ahead.markForReading(ctx, p) != nil }) {
		in = restic.Input{Reread: true}
	}
	if s.Trigger == workflow.Preupload && ahead.hasMarks && ahead.areTimesReliable { // or the stop would read them again
		ctxtime.Sleep(ctx, coarsestTimestamp+clockTick)
		ahead.settled, ahead.areTimesReliable = settle(places)
	}
	return j.backUpFiles(ctx, repo, s, places, in)
}

// markForReading marks the databases of a place and the files that were open for writing. After a first pass, it marks
// those that have changed since, which is enough where the times are reliable.
func (h *headStart) markForReading(ctx context.Context, p *place) (failure error) {
	isSecondPass := h.parent != ""
	trustsTimes := isSecondPass && h.areTimesReliable
	mark := func(f walkedFile) {
		h.hasMarks = true
		err := advanceChangeTime(ctx, f)
		failure = cmp.Or(failure, err)
	}
	databases := pathSet{}
	err := p.walk(ctx, func(f walkedFile) error {
		_, isWritten := h.written[f.inode()]
		isUnsettled := !time.Unix(f.stat().Ctim.Unix()).Before(h.settled)
		hasChangedMeanwhile := isSecondPass && isUnsettled
		mayHideWrites := !trustsTimes && isWritten
		isSuspect := hasChangedMeanwhile || mayHideWrites
		if !f.IsDir() && isSuspect {
			mark(f)
		}
		if !trustsTimes {
			databases.addDatabase(f)
		}
		return nil
	})
	databases.eachFile(ctx, p, mark)
	if errors.Is(err, fs.ErrNotExist) { // a running program removes files
		err = nil
	}
	return cmp.Or(failure, err)
}

// advanceChangeTime makes restic read a file again. No program writes to one on a read-only file system.
func advanceChangeTime(ctx context.Context, f walkedFile) error {
	const attempts = 3
	for range attempts {
		err := f.root.Chtimes(f.name, time.Now(), time.Time{})
		var after fs.FileInfo
		if err == nil {
			after, err = f.root.Lstat(f.name)
		}
		switch {
		case errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.EROFS):
			return nil
		case err != nil || after.Sys().(*syscall.Stat_t).Ctim != f.stat().Ctim:
			return err
		}
		ctxtime.Sleep(ctx, clockTick)
	}
	return errors.New("the change time is too coarse")
}
