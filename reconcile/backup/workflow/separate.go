package workflow

import (
	"cmp"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
)

// This file runs the backups of separate parts. One uploads its directory while the writers run, and meanwhile blocks
// nothing. It takes its turn like any other backup only if it has to be finished in a stop.

const (
	// hugeDirectory is the size from which a first upload is announced for longNotice.
	hugeDirectory = 100 << 30
	longNotice    = 7 * 24 * time.Hour
	// onRequest stands for the first upload of a policy without a schedule.
	onRequest = 100 * 365 * 24 * time.Hour
)

// becomesSeparate reports whether a volume that has just been measured needs its [coverage.Upload].
func (p *planner) becomesSeparate(stack string, part volumes.Part, vol state.Volume, size coverage.SizeRecord) bool {
	isOutermost := part.HostPaths[vol.Name] != "" || slices.Contains(part.Outermost(), vol)
	isPossible := p.v.Format >= state.LargeDataFormat && !part.Policy.HasSizeLimit() && isOutermost
	return isPossible && size.Upload == nil && size.NoData == "" && p.coverage.IsLarge(stack, part, vol, size)
}

// announce sets the time of the first upload of a large directory. before is its record from the previous backup.
func (p *planner) announce(op *volumes.Operation, part volumes.Part, vol state.Volume, size, before coverage.SizeRecord) *coverage.Upload {
	e, _ := volumes.BackupHistories.Get(p.v, state.ServiceKey(op.Stack, part.Service))
	h, now := e.Value, p.now.Wall.UTC()
	hasSnapshot := size.Saved.Filled.ID != "" || h.Results[volumes.SeparateReplica(part.Replica, vol)].Snapshot != ""
	if hasSnapshot {
		return &coverage.Upload{}
	}
	if op.IsConfirmed {
		return &coverage.Upload{Begun: now}
	}
	from := h.Next(p.now, now)
	if op.Trigger != volumes.Scheduled { // the next time may be in a minute
		from = h.Next(p.now, from)
	}
	wasSkipped := before.Bytes > before.Allowance(part.Policy.MaxSize)
	if wasSkipped || size.Bytes > hugeDirectory || size.Partial {
		from = plan.Later(from, h.Next(p.now, now.Add(longNotice-time.Hour)))
	}
	return &coverage.Upload{From: cmp.Or(from, now.Add(onRequest))}
}

// WithoutWaiting removes the separate parts whose first upload is not due, and those that have outgrown their share of
// the repository.
func WithoutWaiting(c *coverage.Index, base volumes.Operation, parts []volumes.Part, now time.Time) []volumes.Part {
	return slices.DeleteFunc(slices.Clone(parts), func(part volumes.Part) bool {
		if !part.IsSeparate() {
			return false
		}
		isEarly := !base.IsConfirmed && c.AwaitsAnnouncement(base.Stack, part, now)
		return isEarly || c.HasOutgrown(base.Stack, part)
	})
}

// withoutOpenUploads also removes those that an operation is still saving.
func (p *planner) withoutOpenUploads(stack string, parts []volumes.Part) []volumes.Part {
	due := WithoutWaiting(p.coverage, volumes.Operation{Stack: stack}, parts, p.now.Wall)
	return slices.DeleteFunc(due, func(part volumes.Part) bool {
		return slices.ContainsFunc(p.all, func(e state.Entry[volumes.Operation]) bool {
			op := &e.Value
			return op.Stack == stack && op.IsSeparateBackup() && !op.IsDecided() && isSameSeries(op.Parts[0], part)
		})
	})
}

func isSameSeries(a, b volumes.Part) bool { return a.Service == b.Service && a.Replica == b.Replica }

// needsMeasuring reports whether a separate backup must find out first whether it is announced or left out. Otherwise
// its upload measures the directory.
func (p *planner) needsMeasuring(op *volumes.Operation) bool {
	part := op.Parts[0]
	size := p.coverage.LastSize(op.Stack, part, part.Volumes[0])
	return size.Upload == nil || size.Bytes == 0 || part.Policy.HasSizeLimit()
}

// The ranks of separate backups. A lower one goes first.
const (
	rankDatabase    = iota // before the files that it refers to
	rankIncrement          // takes minutes
	rankFirstUpload        // may take days
)

func uploadRank(v *state.View, op *volumes.Operation) int {
	part := op.Parts[0]
	if len(part.Volumes) == 0 {
		return rankDatabase // it ends at once
	}
	c := coverage.New(v)
	switch {
	case c.UploadOf(op.Stack, part).IsMostlyDatabase():
		return rankDatabase
	case c.HasSnapshot(op.Stack, part):
		return rankIncrement
	}
	return rankFirstUpload
}

// precedesUpload reports whether a queued separate backup waits for another one that has not reached its stop.
func precedesUpload(v *state.View, other, op *volumes.Operation, isAhead bool) bool {
	if other.Stack == op.Stack && isSameSeries(other.Parts[0], op.Parts[0]) {
		return isAhead
	}
	if other.Parts[0].Policy.Repository != op.Parts[0].Policy.Repository {
		return false
	}
	own, theirs := uploadRank(v, op), uploadRank(v, other)
	return theirs < own || theirs == own && isAhead
}

// requeueIfDisturbed interrupts a live upload while another operation replaces its directory. It reports whether it has.
func (p *planner) requeueIfDisturbed(op *volumes.Operation) (item state.Item, isRequeued bool) {
	replaces := func(e state.Entry[volumes.Operation]) bool {
		other := &e.Value
		isReplacing := other.Kind == volumes.Restore || other.Kind == volumes.Move
		return isReplacing && other.Phase != volumes.Queued && !other.IsDecided() && volumes.SharesCopy(other.Volumes(), op.Volumes())
	}
	if !op.IsUploadingLive() || !slices.ContainsFunc(p.all, replaces) {
		return nil, false
	}
	op.Phase = volumes.Queued
	return deleteReports(p.v, op), true
}

// currentPart returns the part that a separate backup would save if it began now, or false.
func (p *planner) currentPart(op *volumes.Operation) (volumes.Part, bool) {
	all := p.coverage.StackCandidates(op.Stack)
	at := slices.IndexFunc(all, func(part volumes.Part) bool { return isSameSeries(part, op.Parts[0]) })
	if at < 0 {
		return volumes.Part{}, false
	}
	return all[at], true
}

// checkStillCovered returns a failure if the directory of a live upload was excluded meanwhile.
func (p *planner) checkStillCovered(op *volumes.Operation) string {
	if !op.IsUploadingLive() || len(op.Parts[0].Volumes) == 0 {
		return ""
	}
	if _, isCovered := p.currentPart(op); !isCovered {
		return "the backup policy no longer covers it"
	}
	return ""
}

// mayEndUpload reports whether a live upload needs no stop, or has its turn for one.
func (p *planner) mayEndUpload(op *volumes.Operation) bool {
	stopping := *op
	stopping.Parts = slices.Clone(op.Parts)
	collectReports(p.v, &stopping)
	if !stopping.Stops(stopping.Parts[0]) {
		return true
	}
	isBusy := func(e state.Entry[volumes.Operation]) bool {
		other := &e.Value
		return other.ID != op.ID && other.Phase != volumes.Queued && !other.IsUploadingLive() && waitsFor(p.v, op, other)
	}
	isJobInterrupted := op.Trigger == volumes.Scheduled && wouldInterruptJob(p.v, &stopping)
	hasOtherBegun := len(p.items) > 0 // in this step, which the view does not show yet
	return !slices.ContainsFunc(p.all, isBusy) && op.FindConflict(p.v) == nil && !isJobInterrupted && !hasOtherBegun
}

// endUpload describes the snapshot of a stop by the code that runs now, and records a pause.
func (p *planner) endUpload(op *volumes.Operation) state.Item {
	part := &op.Parts[0]
	if current, isCovered := p.currentPart(op); isCovered {
		part.Revision, part.Images = current.Revision, current.Images
	}
	part.Unstopped = coverage.UnstoppedWriters(p.v, op, *part)
	if part.Snapshot.Paused == "" {
		return nil
	}
	return p.updateUpload(op, func(upload *coverage.Upload) {
		upload.Paused = part.Snapshot.Paused
		upload.Begun = time.Time{}
	})
}

// beginUpload notes a first upload, which no longer awaits its announcement.
func (p *planner) beginUpload(op *volumes.Operation) state.Item {
	if len(op.Parts[0].Volumes) == 0 || p.coverage.HasSnapshot(op.Stack, op.Parts[0]) {
		return nil
	}
	return p.updateUpload(op, func(upload *coverage.Upload) {
		upload.From = time.Time{}
		upload.IsResumed = !upload.Begun.IsZero() && upload.Begun.Before(op.Started)
		upload.Begun = p.now.Wall.UTC()
	})
}

// updateUpload returns the change of the record of a separate backup.
func (p *planner) updateUpload(op *volumes.Operation, update func(*coverage.Upload)) state.Item {
	part := op.Parts[0]
	key := coverage.SizeKey(part, part.Volumes[0])
	e, _ := coverage.Sizes.Get(p.v, key)
	upload := *cmp.Or(e.Value.Upload, &coverage.Upload{})
	update(&upload)
	e.Value.Upload = &upload
	return state.Item{coverage.Sizes.Set(key, e.Value)}
}

// withFinishedUpload returns the record of a separate part after a successful backup.
func withFinishedUpload(v *state.View, op *volumes.Operation, size coverage.SizeRecord) coverage.SizeRecord {
	part := op.Parts[0]
	report, _ := volumes.OperationReports.OnNode(part.Node).Get(v, op.ID)
	if measured, isMeasured := report.Value.Sizes[volumes.Key(part.Volumes[0])]; isMeasured {
		size.Size = measured
		size.Gaps = coverage.New(v).DeclaredGaps(op.Stack, part, part.Volumes[0])
	}
	if size.Upload != nil {
		size.Upload = &coverage.Upload{Stored: size.Upload.Stored}
	}
	return size
}

func singly(parts []volumes.Part) (groups [][]volumes.Part) {
	for _, part := range parts {
		groups = append(groups, []volumes.Part{part})
	}
	return groups
}
