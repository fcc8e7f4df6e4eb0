package volumeops

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/internal/restic"
	"github.com/gitopsd/gitopsd/cluster/volume/filetree"
	"github.com/gitopsd/gitopsd/cluster/volumeops/workflow"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// readyTimeout is how long a service may take to become healthy on empty volumes.
const readyTimeout = 10 * time.Minute

// openSnapshot returns a part's snapshot if the stack may use it.
func (j *job) openSnapshot(
	ctx context.Context, part workflow.Part,
) (repo *restic.Repository, s api.Snapshot, err error) {
	if repo, err = j.open(ctx, part.Policy.Repository); err != nil {
		return nil, s, err
	}
	if s, err = repo.Snapshot(ctx, part.Snapshot.ID); err != nil {
		return nil, s, err
	}
	if isOwn := s.Stack == j.op.Stack && s.Source == part.Source; !isOwn && !j.op.Foreign {
		return nil, s, fmt.Errorf("snapshot %.8s belongs to another stack or source; an admin can pass --from", s.ID)
	}
	if s.Trigger == workflow.Preupload {
		return nil, s, fmt.Errorf("snapshot %.8s is temporary and inconsistent; choose another", s.ID)
	}
	j.setProgress(0, s.Bytes)
	return repo, s, nil
}

func (j *job) verify(ctx context.Context, part workflow.Part) error {
	repo, s, err := j.openSnapshot(ctx, part)
	if err != nil {
		return err
	}
	if err := repo.Dump(ctx, s.ID, "/", j); err != nil {
		return fmt.Errorf("snapshot %.8s cannot be read completely: %w", s.ID, err)
	}
	return nil
}

// stage downloads a snapshot next to the volumes, without touching them.
func (j *job) stage(ctx context.Context, part workflow.Part) (workflow.Snapshot, error) {
	repo, s, err := j.openSnapshot(ctx, part)
	staged := workflow.Snapshot{ID: s.ID, Time: s.Time, Bytes: s.Bytes, Dump: s.Consistency == manifest.ConsistencyDump}
	switch {
	case err != nil:
		return workflow.Snapshot{}, err
	case staged.Dump && len(part.Policy.Restore) == 0:
		return staged, fmt.Errorf("snapshot %.8s is a dump; add a restore command to the backup policy", s.ID)
	case staged.Dump && len(part.Volumes) != len(s.Volumes):
		return staged, fmt.Errorf("snapshot %.8s is a dump of several volumes; restore the whole service", s.ID)
	}
	return staged, j.eachPlace(part, func(p *place) (err error) {
		path := s.Volumes[api.SnapshotVolumeName(p.vol)]
		if !filepath.IsAbs(path) || filepath.Clean(path) != path || path == "/" {
			return fmt.Errorf("snapshot %.8s does not contain it", s.ID)
		}
		if err := p.prepare(); err != nil {
			return err
		}
		if !staged.Dump {
			err = j.stageFiles(ctx, repo, s.ID, path, p)
		} else if err = stageEmpty(p); err == nil && p.vol.Name == part.Outermost()[0].Name {
			err = j.stageDump(ctx, repo, s.ID, p)
		}
		if err == nil {
			_, err = filetree.Flush(p.work)
		}
		return err
	})
}

func (j *job) stageFiles(ctx context.Context, repo *restic.Repository, id, path string, p *place) error {
	if err := repo.Restore(ctx, id, path, p.file(scratchName), j.setProgress); err != nil {
		return err
	}
	restored := filepath.Join(p.file(scratchName), filepath.Base(path))
	if info, err := os.Lstat(restored); err != nil || (!info.IsDir() && !info.Mode().IsRegular()) {
		return fmt.Errorf("snapshot %.8s has no file or directory at %s", id, path)
	}
	return os.Rename(restored, p.file(stagedName))
}

// stageEmpty creates an empty directory with the owner and mode of the volume.
func stageEmpty(p *place) error {
	var st syscall.Stat_t
	if err := syscall.Lstat(p.path, &st); err != nil || st.Mode&syscall.S_IFMT != syscall.S_IFDIR {
		return fmt.Errorf("%s is not a directory; list its mount under backup.exclude", p.path)
	}
	dir := p.file(stagedName)
	return errors.Join(os.Mkdir(dir, 0o700), os.Chown(dir, int(st.Uid), int(st.Gid)),
		syscall.Chmod(dir, st.Mode&0o7777))
}

func (j *job) stageDump(ctx context.Context, repo *restic.Repository, id string, p *place) error {
	f, err := os.OpenFile(p.file(scratchName), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	out := &spool{to: io.MultiWriter(f, j)}
	err = repo.Dump(ctx, id, "/"+dumpFile, out)
	return errors.Join(err, out.err, f.Close())
}

// load feeds a staged dump to the service, which has started on empty volumes.
func (j *job) load(ctx context.Context, part workflow.Part) error {
	if !part.Snapshot.Dump {
		return nil
	}
	p, err := locate(j.cfg.DataRoot, part.DataRoot, j.op.ID, part.Outermost()[0])
	if err != nil {
		return err
	}
	dump, err := os.Open(p.file(scratchName))
	if err != nil {
		return err
	}
	defer dump.Close()
	starting, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if !j.await(starting, func(v *state.View) bool { return part.ReadyTask(v, j.op.Stack) != nil }) {
		return fmt.Errorf("%s did not become healthy on empty volumes within %s", part.Service, readyTimeout)
	}
	j.setProgress(0, part.Snapshot.Bytes)
	return j.exec(ctx, part, "restore", worker.ExecRequest{
		Command: part.Policy.Restore,
		Stdin:   io.TeeReader(dump, j),
		Stdout:  io.Discard,
	})
}
