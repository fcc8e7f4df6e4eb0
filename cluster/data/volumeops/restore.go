package volumeops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/data/restic"
	"github.com/gitopsd/gitopsd/cluster/disk/filetree"
	"github.com/gitopsd/gitopsd/cluster/disk/treepatch"
	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/disk/writablemount"
	"github.com/gitopsd/gitopsd/cluster/internal/durable"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	// readyTimeout is how long a service may take to become healthy before a load, or in a rehearsal.
	readyTimeout = 10 * time.Minute
	// checkTimeout limits the command that checks a rehearsed restore.
	checkTimeout   = time.Hour
	sandboxRemoval = time.Minute
)

// openSnapshot returns a part's snapshot if the stack may use it.
func (j *job) openSnapshot(
	ctx context.Context, part volumes.Part,
) (repo *restic.Repository, s api.Snapshot, err error) {
	if repo, err = j.openRepository(ctx, part.Policy.Repository); err != nil {
		return nil, s, err
	}
	if s, err = repo.Snapshot(ctx, part.Snapshot.ID); err != nil {
		return nil, s, err
	}
	if !j.op.MayUse(part, s) {
		return nil, s, fmt.Errorf("snapshot %.8s belongs to another stack or source; an admin can pass --from", s.ID)
	}
	if s.Trigger == workflow.Preupload {
		return nil, s, fmt.Errorf("snapshot %.8s is temporary and inconsistent; choose another", s.ID)
	}
	workflow.AddFormerPaths(j.View(), j.op.Stack, part, &s)
	j.setProgress(0, s.Bytes)
	return repo, s, nil
}

// openRestorable returns a part's snapshot if the backup policy can restore it.
func (j *job) openRestorable(ctx context.Context, part volumes.Part) (*restic.Repository, api.Snapshot, error) {
	repo, s, err := j.openSnapshot(ctx, part)
	missing := slices.IndexFunc(part.Volumes, func(vol state.Volume) bool {
		return s.NameOf(vol) == ""
	})
	switch isDump := s.Consistency == manifest.ConsistencyDump; {
	case err != nil:
	case !isDump && part.InPlace:
		err = fmt.Errorf("snapshot %.8s holds files, but the policy of this host path is a dump; remove dump and restore", s.ID)
	case !isDump:
	case !part.InPlace && slices.ContainsFunc(part.Volumes, func(vol state.Volume) bool { return part.HostPaths[vol.Name] != "" }):
		err = fmt.Errorf("snapshot %.8s is a dump; add its dump and restore commands to the backup policy", s.ID)
	case len(part.Policy.Restore) == 0:
		err = fmt.Errorf("snapshot %.8s is a dump; add a restore command to the backup policy", s.ID)
	case missing >= 0:
		err = fmt.Errorf("volume %s: snapshot %.8s does not contain it", part.Volumes[missing].Name, s.ID)
	case len(part.Volumes) != len(s.Volumes):
		err = fmt.Errorf("snapshot %.8s is a dump of several volumes; restore the whole service", s.ID)
	}
	return repo, s, err
}

// stage downloads a snapshot next to the volumes, without touching them.
func (j *job) stage(ctx context.Context, index int, part volumes.Part) (volumes.PartSnapshot, error) {
	repo, s, err := j.openRestorable(ctx, part)
	if err != nil {
		return volumes.PartSnapshot{}, err
	}
	staged := volumes.PartSnapshot{
		ID: s.ID, Time: s.Time, Bytes: s.Bytes, Dump: s.Consistency == manifest.ConsistencyDump, ReplacesNothing: true,
	}
	if staged.Suspect, err = j.stageValues(ctx, repo, s, index); err != nil {
		return staged, err
	}
	kept, err := j.findSurvivors(ctx, repo, s, part)
	if err != nil {
		return staged, err
	}
	staged.Kept = strings.Join(kept, ", ")
	staged.Dump = staged.Dump && len(kept) == 0
	var replaced int64
	err = j.eachPlace(part, func(p *place) error {
		if slices.Contains(kept, p.vol.Name) {
			if err := p.prepare(); err != nil {
				return err
			}
			return p.store(gapsName, []string{"."})
		}
		staged.ReplacesNothing = staged.ReplacesNothing && !exists(p.path)
		if part.InPlace {
			return prepareWholeCopy(ctx, p)
		}
		if staged.Dump {
			replaced += p.survey(ctx, false).bytes
			return stageEmpty(p)
		}
		return j.stageVolume(ctx, repo, s, p, &staged)
	})
	if err != nil || !staged.Dump {
		return staged, err
	}
	staged.Suspect = joinWarnings(workflow.CheckDumpSize(j.View(), j.op.Stack, part, s.Bytes, replaced), staged.Suspect)
	p, err := j.firstPlace(part)
	if err == nil {
		err = os.MkdirAll(p.work, 0o700)
	}
	if err == nil {
		err = j.stageDump(ctx, repo, s, p.file(scratchName))
	}
	return staged, err
}

// stageVolume stages the files of one volume, and adds to staged what the user must know about them.
func (j *job) stageVolume(ctx context.Context, repo *restic.Repository, s api.Snapshot, p *place, staged *volumes.PartSnapshot) error {
	name := s.NameOf(p.vol)
	gaps := s.LeftOut[name]
	err := p.prepareIn(s.DiskBytes[name], append(p.homes, p.nearby)...)
	if err == nil {
		err = j.stageFiles(ctx, repo, s, p, p.file(stagedName))
	}
	var scope *treepatch.Scope
	if _, lacksRoom := errors.AsType[reserveError](err); lacksRoom && j.mayStageSome(s, p) {
		scope, err = j.stageDiffering(ctx, repo, s, p)
		staged.Suspect = joinWarnings(staged.Suspect, "the disk has no room for a second copy of "+p.vol.Name+", so only its "+
			"databases and the files that were missing or had another size or time were restored; newer files stay")
	}
	if errors.Is(err, errNotInParent) {
		gaps = []string{"."}
		err = os.Mkdir(p.file(stagedName), 0o755)
		staged.Suspect = joinWarnings(staged.Suspect, p.vol.Name+" is newer than the snapshot, and is not restored")
	}
	if err == nil && (p.staysInPlace(gaps) || scope != nil) {
		err = j.planPatch(ctx, p, "", gaps, scope)
	}
	if err != nil {
		return err
	}
	if p.view != "" && exists(p.path) && !slices.Contains(gaps, ".") {
		staged.OldPaths = strings.TrimPrefix(staged.OldPaths+", "+p.outside(p.file(replacedName)), ", ")
	}
	_, err = filetree.Flush(p.work)
	return err
}

// errNotInParent is for a host path that did not exist when the directory around it was saved.
var errNotInParent = errors.New("the snapshot of its parent does not contain it")

// stageFiles restores a volume as to, by way of the work directory of its place.
func (j *job) stageFiles(
	ctx context.Context, repo *restic.Repository, s api.Snapshot, p *place, to string,
) error {
	vol, scratch := p.vol, p.file(scratchName)
	name, disk := s.NameOf(vol), p.outside(p.work)
	path := s.Volumes[name]
	if !filepath.IsAbs(path) || filepath.Clean(path) != path || path == "/" {
		return fmt.Errorf("snapshot %.8s does not contain it", s.ID)
	}
	if _, isOwn := s.DiskBytes[name]; !isOwn && vol.Kind == manifest.MountBind {
		if found, err := repo.HasPath(ctx, s.ID, path); !found {
			return cmp.Or(err, errNotInParent)
		}
	}
	if err := checkSpace(disk, s.DiskBytes[name]); err != nil {
		return err
	}
	err := withReserve(ctx, disk, func(ctx context.Context) error {
		return repo.Restore(ctx, s.ID, path, scratch, j.setProgress)
	})
	if err != nil {
		return err
	}
	restored := filepath.Join(scratch, filepath.Base(path))
	switch info, err := os.Lstat(restored); {
	case err != nil && !errors.Is(err, os.ErrNotExist):
		return err
	case err != nil || !info.IsDir() && !info.Mode().IsRegular():
		return fmt.Errorf("snapshot %.8s has no file or directory at %s", s.ID, path)
	}
	if kind, _, _ := strings.Cut(name, ":"); manifest.MountKind(kind).IsWorkCopy() {
		stack, _ := j.View().Stacks.Get(vol.Stack)
		if restored, err = writablemount.Claim(restored, vol, team.Of(stack.Value.Source)); err != nil {
			return err
		}
	}
	return os.Rename(restored, to)
}

// stageEmpty creates an empty directory with the owner and mode of the volume. If there is none yet, the
// directory gets them from the image, like any new volume.
func stageEmpty(p *place) error {
	if err := p.prepare(); err != nil {
		return err
	}
	dir := p.file(stagedName)
	if !exists(p.path) {
		return errors.Join(os.Mkdir(dir, 0o755), durable.Sync(p.work))
	}
	var st syscall.Stat_t
	if err := syscall.Lstat(p.path, &st); err != nil {
		return &os.PathError{Op: "lstat", Path: p.path, Err: err}
	}
	if st.Mode&syscall.S_IFMT != syscall.S_IFDIR {
		return fmt.Errorf("%s is not a directory; list its mount under backup.exclude", p.path)
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	if err := os.Chown(dir, int(st.Uid), int(st.Gid)); err != nil {
		return err
	}
	if err := syscall.Chmod(dir, st.Mode&0o7777); err != nil {
		return err
	}
	if err := durable.Sync(dir); err != nil {
		return err
	}
	return durable.Sync(p.work)
}

// stageDump downloads a dump into a new file.
func (j *job) stageDump(ctx context.Context, repo *restic.Repository, s api.Snapshot, name string) error {
	if err := checkSpace(filepath.Dir(name), s.Bytes); err != nil {
		return err
	}
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	out := &spool{file: f, dir: filepath.Dir(name), progress: j, stop: stop}
	err = repo.Dump(ctx, s.ID, "/"+dumpFile, out)
	return errors.Join(cmp.Or(out.err, err), f.Close())
}

// load feeds a staged dump to the service, which has started on empty volumes or on its host paths.
func (j *job) load(ctx context.Context, part volumes.Part) error {
	if !part.Snapshot.Dump {
		return nil
	}
	p, err := j.firstPlace(part)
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
	if !control.Until(starting, j.State, func(v *state.View) bool { return part.ReadyTask(v, j.op.Stack) != nil }) {
		return fmt.Errorf("%s did not become healthy within %s, so the dump was not loaded", part.Service, readyTimeout)
	}
	j.setProgress(0, part.Snapshot.Bytes)
	run := func(ctx context.Context) error {
		req := runtime.ExecRequest{Command: part.Policy.Restore, Stdin: io.TeeReader(dump, j)}
		return j.exec(ctx, part, "restore", req)
	}
	if part.InPlace && len(part.HostPaths) == 0 { // an interruption could not be undone
		return run(ctx)
	}
	if err := withReserve(ctx, p.work, run); err != nil {
		return err
	}
	return j.eachPlace(part, func(p *place) error { // the command may not have synced what it wrote
		_, err := p.flush()
		return err
	})
}

// finishRestore deletes the temporary data of a restore, and keeps the data that it replaced.
func (j *job) finishRestore(ctx context.Context, part volumes.Part) error {
	if part.InPlace {
		p, err := j.firstPlace(part)
		if err != nil {
			return err
		}
		if err := p.dropStaged(); err != nil {
			return err
		}
	}
	return j.eachPlace(part, func(p *place) error {
		if isNew := len(j.op.Lost) > 0 && j.op.Error == ""; isNew && p.vol.Kind == manifest.MountVolume && p.vol.Own && p.view == "" {
			if err := volume.MarkMade(j.cfg.DataRoot, p.vol.Name); err != nil {
				return err
			}
		}
		if j.op.IsAbandoned && exists(p.file(journalName)) { // only the journal explains the replaced entries
			return fmt.Errorf("some of its files are in %s", p.file(replacedName))
		}
		// The node was lost before it could revert, and the volume has gone to another one.
		if j.op.Error != "" && !j.op.IsAbandoned && !part.IsShared && !workflow.IsTracked(j.View(), j.ID, p.vol) {
			if err := j.revert(ctx, p); err != nil {
				return err
			}
		}
		return p.finish()
	})
}

// handleLostData sets aside or discards the data that this node had when a recovery gave it up.
func (j *job) handleLostData(ctx context.Context) error {
	part := j.op.LostPart()
	if j.op.Phase == volumes.Discarding {
		return j.eachPlace(part, (*place).discard)
	}
	isUnused := func(v *state.View) bool { return !workflow.IsLostDataInUse(v, &j.op) }
	if !control.Until(ctx, j.State, isUnused) {
		return ctx.Err()
	}
	found := false
	err := j.eachPlace(part, func(p *place) (err error) {
		d := Directory{p: p}
		if exists(p.path) && !workflow.IsTracked(j.View(), j.ID, p.vol) {
			err = d.Retire()
		}
		found = found || d.Replaced() != ""
		return err
	})
	j.snapshots[0] = volumes.PartSnapshot{ReplacesNothing: !found}
	return err
}
