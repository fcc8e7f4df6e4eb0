package volumeops

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/restic"
	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file rehearses a restore. The snapshot goes into a scratch data root, on which a sandbox runs.

var errNoCheck = errors.New("has no health check, so nothing would show that the restore works; add one, " +
	"set backup.verify.command, or pass a command after --")

// rehearse restores a part's snapshot into scratch volumes, and checks the service on them.
func (j *job) rehearse(ctx context.Context, part volumes.Part) (err error) {
	repo, s, err := j.openRestorable(ctx, part)
	if err != nil {
		return err
	}
	p, err := j.firstPlace(part)
	if err != nil {
		return err
	}
	root := p.file(scratchName)
	defer func() { err = errors.Join(err, j.removeRehearsal(ctx, part)) }()
	if err := os.MkdirAll(root, 0o700); err != nil {
		return err
	}
	return withReserve(ctx, root, func(ctx context.Context) error {
		if s.Consistency != manifest.ConsistencyDump {
			if err := j.fillScratch(ctx, repo, s, part, root); err != nil {
				return err
			}
			return j.checkInSandbox(ctx, part, root, nil)
		}
		name := filepath.Join(root, dumpFile)
		if err := j.stageDump(ctx, repo, s, name); err != nil {
			return err
		}
		dump, err := os.Open(name)
		if err != nil {
			return err
		}
		defer dump.Close()
		j.setProgress(0, s.Bytes)
		return j.checkInSandbox(ctx, part, root, io.TeeReader(dump, j))
	})
}

// fillScratch restores the files of a snapshot where a task with the data root root mounts them.
func (j *job) fillScratch(
	ctx context.Context, repo *restic.Repository, s api.Snapshot, part volumes.Part, root string,
) error {
	for _, vol := range part.Outermost() {
		if vol.Unwritten && !s.Has(vol) { // the commit has all its files
			continue
		}
		dir := volume.Dir(root, "", vol)
		if vol.Kind == manifest.MountBind {
			dir = worker.SandboxHostPath(root, j.op.Stack, vol.Name)
		}
		err := os.MkdirAll(filepath.Dir(dir), 0o755)
		if err == nil {
			err = j.stageFiles(ctx, repo, s, &place{vol: vol, work: root}, dir)
		}
		if err != nil && !errors.Is(err, errNotInParent) {
			return fmt.Errorf("volume %s: %w", vol.Name, err)
		}
	}
	return nil
}

// checkInSandbox starts the service on scratch volumes, loads the dump if there is one, and runs the checks.
func (j *job) checkInSandbox(ctx context.Context, part volumes.Part, root string, dump io.Reader) error {
	digests := map[string]string{}
	for container, image := range part.Images {
		_, digests[container], _ = strings.Cut(image, "@")
	}
	svc, _ := j.View().Services.Get(state.ServiceKey(j.op.Stack, part.Service))
	task := state.Task{
		Stack: j.op.Stack, Service: part.Service, Slot: max(1, part.Slot), Spec: svc.Value.Target, Images: digests,
	}
	box, err := j.Worker.StartSandbox(ctx, j.op.ID, task, root)
	if err != nil {
		return fmt.Errorf("start the isolated task: %w", err)
	}
	if !box.HasHealthCheck() && len(part.CheckCommand()) == 0 {
		return fmt.Errorf("%s %w", part.Service, errNoCheck)
	}
	if err := box.AwaitHealthy(ctx, readyTimeout); err != nil {
		return err
	}
	run := func(purpose string, req runtime.ExecRequest) error {
		return j.runCommand(ctx, box.Container(), task.Spec, purpose, req)
	}
	if dump != nil {
		if err := run("restore", runtime.ExecRequest{Command: part.Policy.Restore, Stdin: dump}); err != nil {
			return err
		}
		if err := box.AwaitHealthy(ctx, readyTimeout); err != nil {
			return fmt.Errorf("after the restore command: %w", err)
		}
	}
	if command := part.CheckCommand(); len(command) > 0 {
		return run("verify", runtime.ExecRequest{Command: command, Timeout: checkTimeout})
	}
	return nil
}

// removeRehearsal deletes the sandbox, which an earlier agent may have left, and then its data.
func (j *job) removeRehearsal(ctx context.Context, part volumes.Part) error {
	p, err := j.firstPlace(part)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), sandboxRemoval)
	defer cancel()
	if err := j.Worker.RemoveSandbox(ctx, j.op.ID); err != nil {
		return fmt.Errorf("remove the isolated task: %w", err)
	}
	return p.dropStaged()
}
