package volumeops

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/restic"
	"github.com/gitopsd/gitopsd/cluster/disk/filetree"
	"github.com/gitopsd/gitopsd/cluster/disk/openfiles"
	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// This file takes the stopped backups of the default policy, in one of two ways. Both read only the last changes
// during the stop.
//
// Small data is copied on the node, and uploaded once the services run again. Other data is uploaded before the stop
// and again during it. If that second upload fails, the repository may depend on a stopped service, such as a DNS
// server. The data is then copied instead, and so it is in all later backups of the stack.

const (
	// maxCopiedAhead is the size up to which a part is always copied.
	maxCopiedAhead = 256 << 20
	// needsCopyDir has a file for each stack during whose stop the repository has failed.
	needsCopyDir = "backup-needs-copy"
	pingTimeout  = 15 * time.Second
	pingInterval = time.Second
)

// returnTimeout is how long the repository may take to answer again after a stop. Tests shorten it.
var returnTimeout = 5 * time.Minute

// headStart is what a part's backup remembers between phases. A copy is not synced, so it must not outlive the agent.
type headStart struct {
	settled          time.Time // files that last changed before this time need no second reading
	areTimesReliable bool      // that holds for mapped files too
	hasMarks         bool      // the last pass has advanced a change time
	// written has the files that were open for writing then, and whether they were mapped.
	written map[openfiles.Inode]bool
	parent  string                      // the snapshot from before the stop
	senders map[string]*filetree.Sender // by the path of a place; nil without a copy
	found   *findings                   // of a separate part, which is not measured again in the stop
}

func (j *job) hasShortStop(part volumes.Part) bool {
	isStopped := part.Policy.Consistency == manifest.ConsistencyStopped
	return part.Policy.Default && isStopped && !j.op.Cold && j.op.Trigger != volumes.Prune
}

// copyDir returns the directory for the copies of a part, which also identifies its head start.
func (j *job) copyDir(part volumes.Part) string {
	name := fmt.Sprintf("%s-%.8s-copy", j.op.ID, manifest.Hash([]string{part.Service, part.Replica}))
	return filepath.Join(j.cfg.DataRoot, volume.WorkDir, name)
}

func (j *job) copyOf(part volumes.Part, p *place) string {
	return filepath.Join(j.copyDir(part), manifest.Hash(p.path)[:16])
}

func (j *job) headStartOf(part volumes.Part) *headStart {
	stored, _ := j.headStarts.LoadOrStore(j.copyDir(part), &headStart{})
	return stored.(*headStart)
}

func (j *job) dropHeadStart(part volumes.Part) error {
	j.headStarts.Delete(j.copyDir(part))
	return os.RemoveAll(j.copyDir(part))
}

func (j *job) needsCopyMarker() string {
	return filepath.Join(j.cfg.DataRoot, needsCopyDir, j.op.Stack)
}

// prepareShortStop copies or uploads the live data. Either way it proves that the repository works.
func (j *job) prepareShortStop(
	ctx context.Context, repo *restic.Repository, s *api.Snapshot, part volumes.Part, places []*place,
) error {
	ahead := j.headStartOf(part)
	ahead.observe(places)
	var total int64
	for _, p := range places {
		size, _ := workflow.SizeOf(j.View(), part, p.vol)
		total += size.Bytes
	}
	isSmall := total <= maxCopiedAhead && part.Policy.MaxSize > 0 && j.op.Trigger != volumes.Update
	if (isSmall || exists(j.needsCopyMarker())) && checkSpace(j.cfg.DataRoot, total) == nil {
		if err := j.ping(ctx, repo); err != nil {
			return err
		}
		err := j.copyPlaces(ctx, part, places, true)
		if err == nil {
			return nil
		}
		j.Logger.Warn("failed to copy data ahead of a backup; uploading it instead", "stack", j.op.Stack, "err", err)
	}
	return j.uploadAhead(ctx, repo, s, part, places)
}

// uploadAhead takes the snapshot with which the stop compares the files.
func (j *job) uploadAhead(ctx context.Context, repo *restic.Repository, s *api.Snapshot, part volumes.Part, places []*place) error {
	err := j.backUpChanges(ctx, repo, s, part, places)
	if err == nil || errors.Is(err, restic.ErrIncomplete) {
		j.headStartOf(part).parent = s.ID
	}
	return err
}

// ping opens the repository, once for all parts.
func (j *job) ping(ctx context.Context, repo *restic.Repository) (err error) {
	if !j.hasPinged {
		err = repo.Ping(ctx)
		j.hasPinged = err == nil
	}
	return err
}

// saveDuringStop takes the snapshot, or reports that it is pending in a copy.
func (j *job) saveDuringStop(
	ctx context.Context, repo *restic.Repository, s *api.Snapshot, part volumes.Part, places []*place,
) (isPending bool, err error) {
	ahead := j.headStartOf(part)
	if (ahead.senders != nil || j.hasLostRepository) && j.copyPlaces(ctx, part, places, false) == nil {
		return true, nil
	}
	err = j.backUpChanges(ctx, repo, s, part, places)
	if err == nil || ctx.Err() != nil || errors.Is(err, restic.ErrIncomplete) {
		return false, err
	}
	j.hasLostRepository = true
	var total int64
	for _, bytes := range s.DiskBytes {
		total += bytes
	}
	failure := checkSpace(j.cfg.DataRoot, total)
	if failure == nil {
		failure = j.copyPlaces(ctx, part, places, false)
	}
	if failure != nil {
		return false, fmt.Errorf("%w; a copy on the node failed too: %w", err, failure)
	}
	marker := j.needsCopyMarker()
	if err := os.MkdirAll(filepath.Dir(marker), 0o700); err != nil {
		return true, err
	}
	return true, os.WriteFile(marker, nil, 0o600)
}

// uploadCopy takes a pending snapshot, with the paths that the data has outside the copy.
func (j *job) uploadCopy(
	ctx context.Context, repo *restic.Repository, s *api.Snapshot, part volumes.Part, places []*place,
) error {
	if j.headStartOf(part).senders == nil {
		return errors.New(workflow.AgentRestarted)
	}
	for deadline := time.Now().Add(returnTimeout); ; {
		limited, cancel := context.WithTimeout(ctx, pingTimeout)
		err := j.ping(limited, repo)
		cancel()
		if err == nil || time.Now().After(deadline) || !ctxtime.Sleep(ctx, pingInterval) {
			break // the upload reports a repository that is still away
		}
	}
	s.Time = part.Snapshot.Time
	s.Suspect = part.Snapshot.Suspect
	return withPlaces(places, func() error {
		for _, p := range places {
			if err := bindWithoutSymlinks(j.copyOf(part, p), p.path, 0); err != nil {
				return fmt.Errorf("mount the copy of %s: %w", p.vol.Name, err)
			}
		}
		return repo.Backup(ctx, s, restic.Input{Reread: true}, j.setProgress)
	})
}

// copyPlaces creates or updates the copy of a part. After an error, there is none.
func (j *job) copyPlaces(ctx context.Context, part volumes.Part, places []*place, isLive bool) error {
	ahead := j.headStartOf(part)
	if err := os.MkdirAll(j.copyDir(part), 0o700); err != nil {
		return err
	}
	if ahead.senders == nil {
		ahead.senders = map[string]*filetree.Sender{}
	}
	for _, p := range places {
		if ahead.senders[p.path] == nil {
			ahead.senders[p.path] = &filetree.Sender{Skip: p.skips}
		}
		pass := filetree.Pass{Live: isLive}
		if ahead.areTimesReliable {
			pass.Settled = ahead.settled
		}
		if err := copyPass(ctx, ahead.senders[p.path], pass, p.outside(p.path), j.copyOf(part, p)); err != nil {
			ahead.senders = nil
			return errors.Join(err, os.RemoveAll(j.copyDir(part)))
		}
	}
	return nil
}

func copyPass(ctx context.Context, sender *filetree.Sender, pass filetree.Pass, from, to string) error {
	r, w := io.Pipe()
	var sending sync.WaitGroup
	defer sending.Wait()
	defer r.Close()
	sending.Go(func() {
		source := place{path: from}
		w.CloseWithError(source.withLive(func(live string) error { return sender.Send(ctx, w, live, pass) }))
	})
	return new(filetree.Receiver).Receive(reservingReader{r, filepath.Dir(to)}, to)
}
