package volumeops

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/restic"
	"github.com/gitopsd/gitopsd/cluster/disk/volumeid"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The single files of snapshots that hold no directories.
const (
	dumpFile  = "dump"
	stateFile = "cluster.age"
)

const (
	// The runtime may drop output that is still in its pipes this long after a command has exited.
	outputGrace  = 2 * time.Second
	pipeCapacity = 1 << 20
)

// describe returns the metadata of a part's snapshot.
func (j *job) describe(part volumes.Part) api.Snapshot {
	cluster, _ := j.View().Clusters.Get("cluster")
	self, _ := j.View().Nodes.Get(j.ID)
	return api.Snapshot{
		ID:          part.Snapshot.ID,
		Time:        j.Now().Wall.UTC(),
		Cluster:     cluster.Value.ID,
		Node:        cmp.Or(self.Value.Name, j.ID),
		NodeID:      j.ID,
		Source:      part.Source,
		Stack:       j.op.Stack,
		Service:     part.Service,
		Replica:     part.Replica,
		Operation:   j.op.ID,
		Trigger:     j.op.Trigger,
		Consistency: part.Policy.Consistency,
		Revision:    part.Revision,
		Images:      part.Images,
		Volumes:     map[string]string{},
	}
}

// checkDisks fails a backup before its stop if a disk is missing. It would save an empty mount point, or stop a service
// that cannot start again.
func (j *job) checkDisks() error {
	isBeforeStop := j.op.Phase == volumes.Preparing || j.op.Phase == volumes.Snapshotting && j.op.Cold
	if j.op.Kind != volumes.Backup || !isBeforeStop || j.op.Trigger == volumes.Update { // that may bring the new path
		return nil
	}
	v := j.View()
	for _, key := range workflow.AffectedServices(v, &j.op, j.ID) {
		svc, _ := v.Services.Get(key)
		if err := j.Worker.CheckHostPaths(v.ServiceSpec(svc.Value.Target)); err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
	}
	return nil
}

// backUp takes a snapshot. Before a stop, it uploads the live data, which proves that the repository
// works and leaves only the difference to upload during the stop.
func (j *job) backUp(ctx context.Context, index int, part volumes.Part) (taken volumes.PartSnapshot, err error) {
	stopped, early := part.Policy.Consistency == manifest.ConsistencyStopped, j.op.Phase == volumes.Preparing
	isUploading := j.op.Phase == volumes.Uploading
	hasNoFirstPass := early && !stopped && !part.IsSeparate()
	isUploaded := isUploading && !part.Snapshot.IsPending
	if hasNoFirstPass || isUploaded {
		return part.Snapshot, nil
	}
	s := j.describe(part)
	places, err := j.addPaths(&s, j.withoutRepositories(part))
	if err != nil || (len(s.Volumes) == 0 && part.Replica != volumes.ClusterState) {
		return taken, err
	}
	repo, err := j.openRepository(ctx, part.Policy.Repository)
	if err != nil {
		return taken, err
	}
	if early || !stopped || j.op.Cold { // once, and not while the service is stopped for the backup
		if err := j.saveValues(ctx, repo, &s, index); err != nil {
			return taken, err
		}
	}
	if early && part.IsSeparate() {
		return j.uploadSeparately(ctx, repo, &s, part, places)
	}
	if early {
		return taken, j.prepareStop(ctx, repo, &s, part, places)
	}
	return j.takeSnapshot(ctx, repo, &s, part, places)
}

func (j *job) prepareStop(
	ctx context.Context, repo *restic.Repository, s *api.Snapshot, part volumes.Part, places []*place,
) (err error) {
	s.Trigger, s.Consistency = workflow.Preupload, manifest.ConsistencyLive
	if j.hasShortStop(part) {
		err = j.prepareShortStop(ctx, repo, s, part, places)
	} else {
		err = j.uploadAhead(ctx, repo, s, part, places)
	}
	if errors.Is(err, restic.ErrIncomplete) {
		return nil
	}
	return err
}

func (j *job) takeSnapshot(
	ctx context.Context, repo *restic.Repository, s *api.Snapshot, part volumes.Part, places []*place,
) (taken volumes.PartSnapshot, err error) {
	isUploading := j.op.Phase == volumes.Uploading
	// A hold also keeps a service from starting. That of a final snapshot ends when the service returns to Git.
	isHeld := len(j.op.Stopped) > 0 || (!j.op.HeldAt.IsZero() && j.op.Trigger != volumes.Prune)
	if isHeld && !isUploading {
		repo.LockWait, repo.StallLimit = stoppedLockWait, stoppedStallLimit
	}
	began := time.Now().Add(-clockTick)
	found := j.measureOnce(ctx, s, part, places)
	isPending := false
	dump := s.Consistency == manifest.ConsistencyDump
	switch {
	case part.Replica == volumes.ClusterState:
		err = j.backUpStream(ctx, repo, s, stateFile, func(ctx context.Context, w *spool) error {
			if err := j.storeStateKey(ctx, repo, s); err != nil {
				return err
			}
			return j.writeState(ctx, repo, w)
		})
	case dump:
		err = j.backUpStream(ctx, repo, s, dumpFile, func(ctx context.Context, w *spool) error {
			err := j.exec(ctx, part, "dump", runtime.ExecRequest{Command: part.Policy.Dump, Stdout: w})
			s.Suspect = cmp.Or(workflow.CheckDumpSize(j.View(), j.op.Stack, part, w.size, found.bytes),
				workflow.CheckDumpShrinkage(j.View(), j.op.Stack, part, w.size))
			return err
		})
	case isUploading:
		err = j.uploadCopy(ctx, repo, s, part, places)
	case j.hasShortStop(part):
		s.Suspect = j.checkFiles(part, found)
		isPending, err = j.saveDuringStop(ctx, repo, s, part, places)
	default:
		s.Suspect = j.checkFiles(part, found)
		err = j.backUpChanges(ctx, repo, s, part, places)
	}
	if len(part.Unstopped) > 0 && !isUploading {
		s.Suspect = cmp.Or(s.Suspect, checkDatabasesAtRest(ctx, places, began, part.Unstopped))
	}
	taken = volumes.PartSnapshot{ID: s.ID, Time: s.Time, Bytes: s.Bytes, Dump: dump, Suspect: s.Suspect, IsPending: isPending}
	taken.NeedsStop = part.Snapshot.NeedsStop
	return taken, forgetIfIncomplete(ctx, repo, s, err)
}

// forgetIfIncomplete deletes a snapshot that lacks files, because it must not pass for a good one. It returns the error
// of its backup.
func forgetIfIncomplete(ctx context.Context, repo *restic.Repository, s *api.Snapshot, err error) error {
	if !errors.Is(err, restic.ErrIncomplete) || s.ID == "" {
		return err
	}
	forgetErr := repo.Forget(ctx, []string{s.ID}, false)
	return errors.Join(err, forgetErr)
}

// checkFiles returns why a snapshot of a part's files may not restore its data, or "".
func (j *job) checkFiles(part volumes.Part, found survey) string {
	switch {
	case part.FormerPath != "":
		return fmt.Sprintf("it lacks what the service writes to %.200s, where its data is no longer mounted; "+
			"see `gitopsctl explain data.moved`", part.FormerPath)
	case found.files == 0 && workflow.ExpectsFiles(j.View(), j.op.Stack, part):
		return "it has no file; check that the program writes to the mounted path"
	case part.Policy.Consistency == manifest.ConsistencyLive && found.database != "":
		return fmt.Sprintf("it is a live copy of a database (%.100q), which may be corrupt; "+
			"use consistency: stopped, or dump and restore commands", found.database)
	}
	return ""
}

// checkDatabasesAtRest says why a snapshot may be corrupt if a database has changed after a time, or returns "". writers
// are the services that kept running.
func checkDatabasesAtRest(ctx context.Context, places []*place, since time.Time, writers []string) (why string) {
	for _, p := range places {
		_ = p.walk(ctx, func(f walkedFile) error { // the backup reports what cannot be read
			isChanged := !f.IsDir() && time.Unix(f.stat().Ctim.Unix()).After(since)
			if !isChanged || !strings.HasSuffix(f.name, "-wal") && !isDatabaseFile(f.root, f.name, f.Size()) {
				return nil
			}
			why = fmt.Sprintf("the database %.100q changed meanwhile; if %s writes it through a parent directory, mount %s there too",
				f.rel, state.ListSome(writers), p.vol.Name)
			return fs.SkipAll
		})
	}
	return why
}

// measure records the disk space of each volume in s, and returns the sum of what it finds.
func measure(ctx context.Context, s *api.Snapshot, places []*place) (total survey) {
	s.DiskBytes = map[string]int64{}
	for _, p := range places {
		found := p.survey(ctx, s.Consistency == manifest.ConsistencyLive)
		s.DiskBytes[api.SnapshotVolumeName(p.vol)] = found.bytes
		total = survey{total.bytes + found.bytes, total.files + found.files, cmp.Or(total.database, found.database)}
	}
	return total
}

func (j *job) backUpFiles(ctx context.Context, repo *restic.Repository, s *api.Snapshot, places []*place, in restic.Input) error {
	if slices.ContainsFunc(places, func(p *place) bool { return p.view != "" }) {
		in.SkipNames = workNames
	}
	return withPlaces(places, func() error { return repo.Backup(ctx, s, in, j.setProgress) })
}

// addPaths lists the part's volumes, and returns the places of the outermost ones. One that no task has created yet
// blocks no update or deletion.
func (j *job) addPaths(s *api.Snapshot, part volumes.Part) (places []*place, err error) {
	s.LeftOut = map[string][]string{}
	for _, vol := range part.Volumes {
		name := api.SnapshotVolumeName(vol)
		if part.InPlace { // the name of a host path is the path
			s.Volumes[name] = vol.Name
			if real, err := filepath.EvalSymlinks(vol.Name); err == nil && filepath.IsAbs(real) {
				places = append(places, &place{vol: vol, path: real})
			}
			continue
		}
		p, err := j.locateIn(&j.op, part, vol)
		if err != nil {
			return nil, fmt.Errorf("volume %s: %w", vol.Name, err)
		}
		switch err := volumeid.Check(j.View(), j.cfg.DataRoot, part.DataRoot, vol); {
		case err != nil: // retention would replace the good snapshots
			return nil, fmt.Errorf("%w; see `gitopsctl explain %s`", err, catalog.VolumeDataMissing)
		case exists(p.outside(p.path)):
			s.Volumes[name] = p.path
			if slices.Contains(part.Outermost(), vol) {
				s.LeftOut[name] = p.leftOut
				places = append(places, p)
			}
		case j.op.Trigger != volumes.Update && j.op.Trigger != volumes.Prune:
			return nil, fmt.Errorf("volume %s: %s does not exist; check that the service has started", vol.Name, p.outside(p.path))
		}
	}
	return places, nil
}

// backUpStream stores what write produces. It spools the data, so that a failure leaves no snapshot.
func (j *job) backUpStream(
	ctx context.Context, repo *restic.Repository, s *api.Snapshot, name string,
	write func(context.Context, *spool) error,
) error {
	f, err := os.CreateTemp(j.cfg.DataRoot, ".spool-")
	if err != nil {
		return err
	}
	defer f.Close()
	if err := os.Remove(f.Name()); err != nil {
		return err
	}
	writing, stop := context.WithCancel(ctx)
	defer stop()
	out := &spool{file: f, dir: j.cfg.DataRoot, progress: j, stop: stop}
	if err := write(writing, out); err != nil || out.err != nil {
		return cmp.Or(out.err, err)
	}
	if out.stalledAt > 0 && out.size-out.stalledAt < pipeCapacity {
		return errors.New("the disk stalled at the end of the dump, which may be truncated; try again")
	}
	if out.size == 0 {
		return errors.New("the dump command printed nothing; it must write the data to standard output")
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return err
	}
	return repo.Backup(ctx, s, restic.Input{File: f, Name: name}, j.setProgress)
}

func (j *job) writeState(ctx context.Context, repo *restic.Repository, w io.Writer) error {
	recipient := workflow.RecipientOf(j.View(), repo.Name)
	if recipient == "" {
		return fmt.Errorf("repository %s has no key for the cluster state; add it again with --state-to", repo.Name)
	}
	b, err := j.cfg.Cluster.Backup(ctx,
		api.BackupRequest{ID: "state-" + j.op.ID, To: recipient, Actor: j.op.Actor})
	if err != nil {
		return err
	}
	return b.Write(w)
}

// exec runs the dump or restore command in the task that has the part's data.
func (j *job) exec(ctx context.Context, part volumes.Part, purpose string, req runtime.ExecRequest) error {
	task := part.ReadyTask(j.View(), j.op.Stack)
	if task == nil {
		return fmt.Errorf("%s has no healthy task to run the %s command in", state.ServiceKey(j.op.Stack, part.Service),
			purpose)
	}
	container, err := j.Worker.Container(ctx, task.ID, "")
	if err != nil {
		return err
	}
	return j.runCommand(ctx, container.ID, task.Spec, purpose, req)
}

// runCommand runs a command of the backup policy in a container with the given spec.
func (j *job) runCommand(ctx context.Context, container, hash, purpose string, req runtime.ExecRequest) error {
	var stderr tail
	req.Stderr = &stderr
	if req.Stdout == nil {
		req.Stdout = io.Discard
	}
	defer j.Worker.BeginAccess(j.Worker.RunningContainers()[container])()
	code, err := j.Worker.Exec(ctx, container, req)
	if err == nil && code != 0 {
		err = fmt.Errorf("exit code %d: %s", code, cmp.Or(stderr.String(), "no error output"))
	}
	if err != nil {
		spec, _ := j.View().Specs.Get(hash)
		return fmt.Errorf("the %s command failed: %s", purpose, j.Worker.MaskOutput(&spec.Value.Service, err.Error()))
	}
	return nil
}

// tail keeps the last lines written to it. It drops whole lines, so that no secret is cut in two.
type tail struct {
	mu   sync.Mutex
	data []byte
}

func (t *tail) Write(p []byte) (int, error) {
	const limit = 700
	t.mu.Lock()
	defer t.mu.Unlock()
	for t.data = append(t.data, p...); len(t.data) > limit; {
		_, t.data, _ = bytes.Cut(t.data, []byte("\n"))
	}
	return len(p), nil
}

func (t *tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return string(bytes.TrimSpace(t.data))
}
