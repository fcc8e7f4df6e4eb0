package taskrun

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	shmTarget  = "/dev/shm"
	defaultShm = 64 << 20
)

// joinedTask returns the task of a referenced container: this task, or else the best one of the
// other service. Local tasks come first, then lower slots, then newer generations.
func (j *Job) joinedTask(view *state.View, ref manifest.ContainerRef) state.Task {
	if ref.Service == j.Task.Service {
		return j.Task.Task
	}
	var best state.Task
	for id, e := range view.TasksOf(state.ServiceKey(j.Task.Stack, ref.Service)) {
		t := e.Value
		if report, _ := view.Reports.Get(id); t.Desired != state.DesiredRun || report.Value.Attempt == 0 {
			continue
		}
		comesFirst := cmp.Or(t.Slot-best.Slot, best.Gen-t.Gen) < 0
		if best.Node != j.cfg.Node || (t.Node == j.cfg.Node && comesFirst) {
			best = t
		}
	}
	return best
}

func errNotHere(ref manifest.ContainerRef) error {
	return &reasonError{catalog.TaskShared, false, fmt.Errorf(
		"%s, whose namespaces or volumes it shares, is not running on this node", ref.Container)}
}

// joinNamespaces sets the containers whose PID and IPC namespaces a new container joins.
func (j *Job) joinNamespaces(ctx context.Context, c *manifest.Container, spec *runtime.ContainerSpec) error {
	for id, ref := range map[*string]manifest.ContainerRef{&spec.PIDFrom: c.PIDFrom, &spec.IPCFrom: c.IPCFrom} {
		if ref.Service == "" {
			continue
		}
		other, err := j.Container(ctx, j.joinedTask(j.routingView(j.cfg.Log.View()), ref).ID, ref.Container)
		if err != nil || other.Phase == runtime.Exited || other.Phase == runtime.Lost {
			return errNotHere(ref)
		}
		*id = other.ID
	}
	return nil
}

// sharedMounts returns the anonymous volumes of volumes_from and a shared /dev/shm. It skips and
// extends the targets that are taken.
func (j *Job) sharedMounts(ctx context.Context, c *manifest.Container, taken map[string]bool) ([]runtime.HostMount, error) {
	var out []runtime.HostMount
	bind := func(source, target string, readOnly bool) {
		if !taken[target] {
			taken[target] = true
			out = append(out, runtime.HostMount{
				Type: "bind", Source: source, Target: target, Options: []string{"rbind", accessOption(readOnly)},
			})
		}
	}
	for _, ref := range c.VolumesFrom {
		owner := Job{Host: j.Host, Stack: j.Stack}
		owner.Task.Task = j.joinedTask(j.routingView(j.cfg.Log.View()), ref)
		volumes, err := j.anonymousVolumes(ctx, owner.Task.Task, ref)
		if err != nil {
			return nil, err
		}
		for _, m := range volumes {
			bind(owner.volumeDir(&manifest.Container{Name: ref.Container}, m), m.Target, m.ReadOnly || ref.ReadOnly)
		}
	}
	if ref := c.IPCFrom; ref.Service != "" {
		bind(shmDir(j.cfg.RunDir, j.joinedTask(j.routingView(j.cfg.Log.View()), ref).ID, ref.Container), shmTarget, false)
	}
	if !c.SharesIPC {
		return out, nil
	}
	dir := shmDir(j.cfg.RunDir, j.Task.ID, c.Name)
	bind(dir, shmTarget, false)
	return out, mountTmpfs(dir, cmp.Or(c.Resources.ShmSize, defaultShm), unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC)
}

// anonymousVolumes lists those of a container in a task, including its image's.
func (j *Job) anonymousVolumes(ctx context.Context, t state.Task, ref manifest.ContainerRef) ([]manifest.Mount, error) {
	view := j.routingView(j.cfg.Log.View())
	spec, _ := view.Specs.Get(t.Spec)
	containers := spec.Value.Service.Containers
	at := slices.IndexFunc(containers, func(c manifest.Container) bool { return c.Name == ref.Container })
	if at < 0 {
		return nil, errNotHere(ref)
	}
	report, _ := view.Reports.Get(t.ID)
	targets := report.Value.Volumes[ref.Container]
	if t.ID == j.Task.ID { // not reported yet
		img, err := j.EnsureImage(ctx, &containers[at])
		if err != nil {
			return nil, err
		}
		targets = VolumePaths(img)
	}
	mounts := slices.Clone(containers[at].Mounts)
	for _, target := range targets {
		if !slices.ContainsFunc(mounts, func(m manifest.Mount) bool { return m.Target == target }) {
			mounts = append(mounts, manifest.Mount{Kind: manifest.MountAnonymous, Target: target})
		}
	}
	mounts = slices.DeleteFunc(mounts, func(m manifest.Mount) bool { return m.Kind != manifest.MountAnonymous })
	if len(mounts) > 0 && t.Node != j.cfg.Node {
		return nil, errNotHere(ref)
	}
	return mounts, nil
}

func shmDir(runDir, task, container string) string {
	return filepath.Join(runDir, "tasks", FileName(task), "shm", container)
}

// mountTmpfs mounts a tmpfs unless there is one. It outlives restarts, because others keep using it.
func mountTmpfs(dir string, size manifest.Bytes, flags uintptr) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	var own, parent unix.Stat_t
	if unix.Stat(dir, &own) == nil && unix.Stat(filepath.Dir(dir), &parent) == nil && own.Dev != parent.Dev {
		return nil
	}
	options := fmt.Sprintf("mode=1777,size=%d", int64(size))
	if err := unix.Mount("shm", dir, "tmpfs", flags, options); err != nil {
		return fmt.Errorf("mount a shared tmpfs: %w", err)
	}
	return nil
}

// UnmountShm unmounts the shared /dev/shm directories of a task, or of all tasks if it is "*".
func UnmountShm(runDir, task string) {
	dirs, _ := filepath.Glob(shmDir(runDir, task, "*"))
	for _, dir := range dirs {
		_ = unix.Unmount(dir, unix.MNT_DETACH) // removing the directory reports a failure
	}
}
