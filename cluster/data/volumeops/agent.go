package volumeops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/data/restic"
	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// This file runs a node's share of each operation.

const (
	progressInterval = 2 * time.Second
	// A live upload may take days, so after its first minute it reports less often.
	longProgressInterval = 15 * time.Second
	reportRetry          = 250 * time.Millisecond
	revertRetry          = 10 * time.Second
)

// job is this node's work in one phase of an operation.
type job struct {
	*service
	op           volumes.Operation
	bytes, total atomic.Int64
	waiting      atomic.Pointer[string] // why the work makes no progress
	snapshots    map[int]volumes.PartSnapshot
	attempt      string                  // distinguishes this job's reports from those of an earlier agent
	interrupted  bool                    // an earlier agent began the phase
	sizes        map[string]volumes.Size // by volume key
	verified     map[int]string          // see [workflow.Report.Verified]
	// What the earlier parts have found out about the repository.
	hasPinged, hasLostRepository bool
}

// runAgent keeps one job per operation.
func (s *service) runAgent(ctx context.Context, _ control.State) error {
	control.RunJobs(ctx, s.State, volumes.Operations, func(v *state.View) map[string]control.Job {
		due := map[string]control.Job{}
		for id, e := range volumes.Operations.All(v) {
			if r, _ := e.Value.ReportOf(v, s.ID); !r.Done && slices.Contains(e.Value.Workers(), s.ID) {
				due[id] = &job{service: s, op: e.Value, snapshots: map[int]volumes.PartSnapshot{}, attempt: api.NewRequestID()}
			}
		}
		return due
	})
	return nil
}

// IsCurrent implements [control.Job].
func (j *job) IsCurrent(v *state.View) bool {
	e, _ := volumes.Operations.Get(v, j.op.ID)
	return e.Value.Phase == j.op.Phase && e.Value.Since.Equal(j.op.Since)
}

// Run implements [control.Job].
func (j *job) Run(ctx context.Context) {
	// The first report proves that the replica is current, so that a node that replays its log
	// repeats nothing. It also reveals a crash to the next agent.
	if !j.report(ctx, volumes.OperationReport{}) {
		return
	}
	err := errors.New(workflow.AgentRestarted)
	isState := j.op.Parts[0].Replica == volumes.ClusterState // it stops no service
	isResumed := j.op.IsUploadingLive() || j.op.Undoes != "" || j.resumesPatch()
	isRepeatable := j.op.IsDecided() || j.op.Phase == volumes.Reverting || isState || isResumed
	if isRepeatable || !j.interrupted {
		err = j.performWithProgress(ctx)
	}
	r := volumes.OperationReport{Done: true, Snapshots: j.snapshots, Sizes: j.sizes, IsRefusal: errors.Is(err, errNoCheck)}
	r.Verified = j.verified
	if err != nil && ctx.Err() == nil {
		j.Logger.Warn("volume operation failed", "operation", j.op.ID, "phase", string(j.op.Phase), "err", err)
		if j.op.Undoes != "" && j.op.Phase != volumes.Reverting { // the refusal becomes a part of the outcome
			err = withoutFileName(err)
		}
		r.Error = fmt.Sprintf("%.1000s", err)
		r.IsUnreachable = restic.IsUnreachable(err)
		r.Done = j.op.Phase != volumes.Reverting // no service may start on half-swapped data
	}
	if j.report(ctx, r) && !r.Done {
		ctxtime.Sleep(ctx, revertRetry)
	}
}

// resumesPatch reports whether the phase changes directories of the user, which continues after an interruption.
func (j *job) resumesPatch() bool {
	isForeign := func(p volumes.Part) bool { return len(p.HostPaths) > 0 || p.DataRoot != "" }
	return j.op.Phase == volumes.Swapping && slices.ContainsFunc(j.op.Parts, isForeign)
}

// report commits a report and waits until the replica has it. It returns false if the phase is over.
func (j *job) report(ctx context.Context, r volumes.OperationReport) bool {
	r.Phase, r.Attempt = j.op.Phase, j.attempt
	reports := volumes.OperationReports.OnNode(j.ID)
	for ; ctx.Err() == nil; ctxtime.Sleep(ctx, reportRetry) {
		v := j.View()
		last, begun := j.op.ReportOf(v, j.ID)
		if last.Done || !j.IsCurrent(v) {
			return false
		}
		j.interrupted = j.interrupted || (begun && last.Attempt != j.attempt)
		if j.op.Phase == volumes.Reverting && !r.Done { // the cause stands until an attempt succeeds
			r.Error = cmp.Or(r.Error, last.Error)
		}
		old, _ := reports.Get(v, j.op.ID)
		res, err := j.Propose(ctx, state.Command{
			Actor: "node/" + j.ID,
			Items: []state.Item{{reports.Put(j.op.ID, old.Version, r)}},
		})
		if err == nil {
			return control.Until(ctx, j.State, func(v *state.View) bool { return v.Index >= res.Index }) && j.IsCurrent(j.View())
		}
	}
	return false
}

// openRepository returns a repository whose delays appear in the job's reports.
func (j *job) openRepository(ctx context.Context, name string) (*restic.Repository, error) {
	repo, err := j.open(ctx, name)
	if err == nil {
		repo.Waiting = func(cause string) { j.waiting.Store(&cause) }
	}
	return repo, err
}

func (j *job) setProgress(done, total int64) {
	j.bytes.Store(done)
	j.total.Store(total)
}

func (j *job) addProgress(bytes int64) { j.bytes.Add(bytes) }

// Write counts bytes as progress.
func (j *job) Write(p []byte) (int, error) {
	j.bytes.Add(int64(len(p)))
	return len(p), nil
}

func (j *job) performWithProgress(ctx context.Context) error {
	result := make(chan error)
	go func() {
		if j.op.Phase == volumes.Snapshotting && j.Worker != nil {
			result <- j.Worker.WhileStopped(ctx, j.op.ID, j.perform)
		} else {
			result <- j.perform(ctx)
		}
	}()
	ticker := time.NewTicker(progressInterval)
	defer ticker.Stop()
	if j.op.IsUploadingLive() {
		defer time.AfterFunc(time.Minute, func() { ticker.Reset(longProgressInterval) }).Stop()
	}
	for reported := (volumes.OperationReport{}); ; {
		select {
		case err := <-result:
			return err
		case <-ticker.C:
			r := volumes.OperationReport{Bytes: j.bytes.Load(), Total: j.total.Load()}
			if cause := j.waiting.Load(); cause != nil {
				r.Waiting = *cause
			}
			if r.Bytes != reported.Bytes || r.Waiting != reported.Waiting {
				reported = r
				j.report(ctx, r)
			}
		}
	}
}

func (j *job) perform(ctx context.Context) (err error) {
	if j.op.IsDecided() && len(j.op.Lost) > 0 && j.op.Lost[0].Node == j.ID {
		return j.handleLostData(ctx)
	}
	if err := j.checkUndo(ctx); err != nil || j.op.IsOnlyProof() {
		return err
	}
	if err := cmp.Or(j.checkDisks(), j.checkNeeds(ctx)); err != nil {
		return err
	}
	for _, part := range j.ownParts() {
		if isServed(part) {
			release, err := j.mountServed(ctx, part)
			if err != nil {
				return err
			}
			defer release() //nolint:gocritic // all parts are used until the end
		}
	}
	if j.op.Phase == volumes.Swapping {
		if err := j.prepareSwaps(ctx); err != nil {
			return err
		}
	}
	for i, part := range j.ownParts() {
		partErr := j.performPart(ctx, i, part)
		err = errors.Join(err, partErr)
		isDamaged := j.verified[i] != "" // the other snapshots may be damaged too
		if partErr != nil && !j.op.IsDecided() && !isDamaged {
			break
		}
	}
	return err
}

// prepareSwaps saves what a restore will replace in all parts, because a refusal must come before the first change.
func (j *job) prepareSwaps(ctx context.Context) error {
	if err := j.stageUndo(ctx); err != nil {
		return err
	}
	for i, part := range j.ownParts() {
		if staged, isStaged := j.snapshots[i]; isStaged {
			part.Snapshot = staged
		}
		err := j.eachPlace(part, func(p *place) error {
			if part.InPlace {
				return j.saveWhole(ctx, p)
			}
			if err := j.saveChanges(ctx, p); err != nil {
				return err
			}
			return j.listHostFiles(i, part, p)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// ownParts yields the parts in which this node has a share, with their indexes.
func (j *job) ownParts() iter.Seq2[int, volumes.Part] {
	return func(yield func(int, volumes.Part) bool) {
		for i, part := range j.op.Parts {
			if isOwn := part.Node == j.ID || j.op.To == j.ID; isOwn && !yield(i, part) {
				return
			}
		}
	}
}

func (j *job) performPart(ctx context.Context, index int, part volumes.Part) (err error) {
	switch kind, phase := j.op.Kind, j.op.Phase; {
	case phase == volumes.Discarding:
		return j.eachPlace(part, j.discardOldData)
	case phase == volumes.Cleaning:
		return j.clean(ctx, index, part)
	case phase == volumes.Swapping:
		if err := j.swapValues(ctx, index, part); err != nil {
			return err
		}
		if part.InPlace {
			return nil
		}
		return j.eachPlace(part, func(p *place) error { return j.swap(ctx, p) })
	case phase == volumes.Reverting:
		err = j.eachPlace(part, func(p *place) error { return j.revert(ctx, p) })
		valuesErr := j.revertValues(ctx, index)
		return errors.Join(err, valuesErr)
	case phase == volumes.Measuring:
		return j.measurePart(ctx, part)
	case phase == volumes.Loading:
		return j.load(ctx, part)
	case kind == volumes.Backup:
		j.snapshots[index], err = j.backUp(ctx, index, part)
		return err
	case j.op.Rehearse:
		return j.rehearseSnapshot(ctx, index, part)
	case j.op.Extract != "":
		j.snapshots[index], err = j.extract(ctx, part)
	case kind == volumes.Verify:
		return j.readSnapshot(ctx, index, part)
	case j.op.Undoes != "": // see [job.stageUndo]
	case part.Copy != "":
		j.snapshots[index], err = j.stageCopy(ctx, part)
	case kind == volumes.Restore:
		j.snapshots[index], err = j.stage(ctx, index, part)
	default:
		err = j.receive(ctx, part)
	}
	if err != nil {
		// A full disk must be freed now: the node may be unable to replicate the next phase.
		_ = j.eachPlace(part, (*place).dropStaged) // Cleaning tries again and reports errors
	}
	return err
}

func (j *job) clean(ctx context.Context, index int, part volumes.Part) error {
	switch kind := j.op.Kind; {
	case kind == volumes.Backup:
		dropErr := j.dropHeadStart(part)
		expireErr := j.expire(ctx, index, part)
		return errors.Join(dropErr, expireErr)
	case kind == volumes.Move:
		finishErr := j.eachPlace(part, func(p *place) error { return j.finishMove(ctx, p) })
		listErr := j.listOldData(ctx, part)
		return errors.Join(finishErr, listErr)
	case kind == volumes.Restore:
		finishErr := j.finishRestore(ctx, part)
		listErr := j.listOldData(ctx, part)
		markerErr := os.RemoveAll(j.proofMarker())
		return errors.Join(finishErr, listErr, markerErr)
	case j.op.Rehearse:
		return j.removeRehearsal(ctx, part)
	case j.op.Extract != "":
		return j.eachPlace(part, (*place).dropStaged)
	default:
		return nil
	}
}

// firstPlace returns the place whose work directory holds what belongs to a whole part, such as a dump.
// For host paths, that is a directory under the data root.
func (j *job) firstPlace(part volumes.Part) (*place, error) {
	if part.InPlace || part.HostPaths[part.Outermost()[0].Name] != "" {
		name := fmt.Sprintf("%s-%.8s", j.op.ID, manifest.Hash(part.Service))
		return &place{work: filepath.Join(j.cfg.DataRoot, volume.WorkDir, name)}, nil
	}
	return locate(j.cfg.DataRoot, part.DataRoot, j.op.ID, part.Outermost()[0])
}

// eachPlace calls f for the directories of a part. Of those into which a dump is loaded, it takes the ones to copy.
func (j *job) eachPlace(part volumes.Part, f func(*place) error) error {
	for _, vol := range part.Outermost() {
		if part.InPlace && part.HostPaths[vol.Name] == "" {
			continue
		}
		p, err := j.locateIn(&j.op, part, vol)
		if err == nil && p.view != "" {
			err = withPlaces([]*place{p}, func() error { return f(p) })
		} else if err == nil {
			err = f(p)
		}
		if err != nil {
			return fmt.Errorf("volume %s: %w", vol.Name, err)
		}
	}
	return nil
}
