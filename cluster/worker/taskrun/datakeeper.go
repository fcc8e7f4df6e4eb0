package taskrun

import (
	"context"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// VolumePaths returns an image's absolute VOLUME paths, cleaned and sorted.
func VolumePaths(img runtime.Image) []string {
	var paths []string
	for _, path := range img.Config.Volumes {
		if filepath.IsAbs(path) {
			paths = append(paths, filepath.Clean(path))
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// DataCheck returns an error if a task would start without the data that its volumes have had. It may block.
type DataCheck func(v *state.View, t state.Task, spec *manifest.Service, stack *manifest.Stack) error

// checkData runs the data check if the action would create or mount the task's volumes.
func (j *Job) checkData() error {
	mounts := slices.Contains([]converge.Verb{converge.Create, converge.Renew, converge.Replace, converge.Start}, j.Action.Verb)
	if !mounts || j.DataCheck == nil {
		return nil
	}
	if err := j.DataCheck(j.cfg.Log.View(), j.Task.Task, j.withoutMadeMounts(), &j.Stack); err != nil {
		return &reasonError{catalog.VolumeDataMissing, false, err}
	}
	return nil
}

// DataKeeper keeps copies of the data that tasks change, and of the data that the worker would delete. Its methods may
// block, and are called concurrently.
type DataKeeper interface {
	// Prepare follows the pull and the first creation of a task's containers. The task that it replaces may still run.
	Prepare(ctx context.Context, task state.Task, digests map[string]string)
	// BeforeStart precedes the first start of a task's containers. pid returns the process of one by name, or 0.
	BeforeStart(ctx context.Context, task state.Task, digests map[string]string, pid func(container string) int)
	// NoteAccess precedes an operator's command, copy or connection in a task.
	NoteAccess(task string)
	// AfterStop follows the removal of a task's containers, and precedes that of its network namespace.
	AfterStop(task string)
	// KeepVolume and KeepLayer may move away data that is about to be deleted. After an error, it is not deleted.
	KeepVolume(ctx context.Context, vol state.Volume) error
	KeepLayer(ctx context.Context, task state.Task, container, dir string) error
	// HasData reports whether a layer has more than what its container wrote when it started.
	HasData(ctx context.Context, dir string, started time.Time) bool
	// FreeSpace makes room for an image on the disk of dir, and reports whether it deleted anything.
	FreeSpace(ctx context.Context, dir string) bool
	// Observe returns [state.Report.CopyTime] and [state.Report.HasUsedDatabase] of a task, and whether the second may
	// change without another event. It does not block.
	Observe(task string) (copyTime time.Duration, hasUsedDatabase, isWatching bool)
	// UnreportedCheckpoints returns checkpoints such as those that were taken without a leader. They go before the
	// reports of tasks, because the advice on a failed task depends on them.
	UnreportedCheckpoints() []state.Item
}

func (j *Job) imageDigests(pulled map[string]runtime.Image) map[string]string {
	digests := map[string]string{}
	maps.Copy(digests, j.Digests)
	for _, images := range []map[string]runtime.Image{j.Images, pulled} {
		for name, img := range images {
			digests[name] = img.Digest
		}
	}
	return digests
}

// hasRun reports whether the task has started before. Its attempt does not tell, because a reboot raises that too.
func (j *Job) hasRun() bool {
	hasRunSteps := j.Action.SkipsPreStart && !j.Task.SkipsPreStart
	return hasRunSteps || j.Action.Streak > 0 || j.Task.Last.StartedUnix > 0 || !j.Task.Done.IsZero()
}

// prepareData passes on the result of a pull or creation.
func (j *Job) prepareData(ctx context.Context, out Result) Result {
	if j.DataKeeper != nil && out.Err == nil && !j.hasRun() {
		runtime.BeginCall(ctx, catalog.TaskPreparing, "copying its data for a checkpoint")
		j.DataKeeper.Prepare(ctx, j.Task.Task, j.imageDigests(out.Images))
	}
	return out
}

// keepDataBeforeStart fails only if the agent is exiting.
func (j *Job) keepDataBeforeStart(ctx context.Context) error {
	idOf := func(name string) string { return ContainerID(j.Task.ID, name, j.Task.Spec.Name, j.Action.Attempt) }
	first := j.ofAttempt(j.Task.Spec.StartOrder())[0]
	isFirstStart := !j.hasRun() && slices.Contains(j.Action.Containers, idOf(first.Name))
	isRenewed := slices.ContainsFunc(j.Task.Renewing, func(name string) bool {
		return j.Task.AwaitsRenewal(&j.Task.Last, name) && slices.Contains(j.Action.Containers, idOf(name))
	})
	startsNewVersion := isFirstStart || isRenewed
	if j.DataKeeper == nil || !startsNewVersion {
		return nil
	}
	j.DataKeeper.BeforeStart(ctx, j.Task.Task, j.imageDigests(nil), func(name string) int {
		c, _ := j.cfg.Runtime.Get(ctx, idOf(name))
		return c.PID
	})
	return ctx.Err()
}

func (h *Host) keepLayer(ctx context.Context, layer unneededLayer) error {
	locator, ok := h.cfg.Runtime.(runtime.LayerKeeper)
	if !ok || h.DataKeeper == nil || layer.Task.ID == "" || layer.Spec.Job() || converge.IsOneOff(&layer.Task) {
		return nil
	}
	dir, err := locator.LayerDir(ctx, layer.name)
	if dir == "" {
		return err
	}
	return h.DataKeeper.KeepLayer(ctx, layer.Task, layer.Container, dir)
}

// needsFilesOf reports whether a single replica should give up its overlap with the old task, to keep that one's data.
func (j *Job) needsFilesOf(ctx context.Context, layer string, rec *layerRecord) bool {
	spec := &j.Task.Spec
	mustOverlap := spec.ShareData || spec.Replicas > 1 || len(spec.Canary) > 0 || spec.BlueGreen != nil
	locator, ok := j.cfg.Runtime.(runtime.LayerKeeper)
	if mustOverlap || !ok || j.DataKeeper == nil {
		return false
	}
	old, err := j.cfg.Runtime.Get(ctx, rec.ID)
	dir, _ := locator.LayerDir(ctx, layer) // without it, the files are set aside later
	return err == nil && dir != "" && j.DataKeeper.HasData(ctx, dir, old.StartedAt)
}
