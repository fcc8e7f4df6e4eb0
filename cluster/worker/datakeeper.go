package worker

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/ctxtime"
	"github.com/gitopsd/gitopsd/cluster/internal/runtime"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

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
}

// UseDataKeeper sets the keeper. Call it before Run.
func (w *Worker) UseDataKeeper(keeper DataKeeper) {
	w.dataKeeper = keeper
	freer, canFree := keeper.(spaceFreer)
	if runtime, needsSpace := w.cfg.Runtime.(spaceUser); canFree && needsSpace {
		runtime.UseSpaceFreer(freer.FreeSpace)
	}
}

// spaceFreer is the optional part of a [DataKeeper] that makes room for images, and spaceUser that of a [Runtime].
type (
	spaceFreer interface {
		FreeSpace(ctx context.Context, dir string) bool
	}
	spaceUser interface {
		UseSpaceFreer(free func(ctx context.Context, dir string) bool)
	}
)

// checkpointReporter is the optional part of a [DataKeeper] that has checkpoints to report, such as those that it took
// without a leader. They go before the reports of tasks, because the advice on a failed task depends on them.
type checkpointReporter interface {
	UnreportedCheckpoints() []state.Item
}

// contactWatcher is the optional part of [Network] that notices data for a task.
type contactWatcher interface {
	WatchContact(task string) error
	HasContact(task string) bool
}

// layerLocator is the optional part of a [LayerKeeper] that finds the files of a layer.
type layerLocator interface {
	// LayerDir returns a directory with only the files that containers have written, or "".
	LayerDir(ctx context.Context, layer string) (string, error)
}

// WatchContact begins to watch whether a created task receives data over the network.
func (w *Worker) WatchContact(task string) error {
	if watcher, ok := w.cfg.Network.(contactWatcher); ok {
		return watcher.WatchContact(task)
	}
	return errors.ErrUnsupported
}

// HasContact reports whether a task may have received data since [Worker.WatchContact].
func (w *Worker) HasContact(task string) bool {
	watcher, ok := w.cfg.Network.(contactWatcher)
	return !ok || watcher.HasContact(task)
}

// TaskNetwork returns the part of the network that observes and withholds the traffic of tasks, or nil if it has none.
func (w *Worker) TaskNetwork() *network.Manager {
	m, _ := w.cfg.Network.(*network.Manager)
	return m
}

// PreparePause starts the helper that [Worker.WhilePaused] needs, and waits some seconds for it.
func (w *Worker) PreparePause(ctx context.Context) {
	const startLimit, lifetime, interval = 5 * time.Second, 10 * time.Minute, 100 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	leases, ok := w.cfg.Leases.(interface{ ExpectPause(time.Duration) bool })
	for ok && !leases.ExpectPause(lifetime) {
		ok = ctxtime.Sleep(ctx, interval)
	}
}

// NoteAccess records that an operator may write to a task's data.
func (w *Worker) NoteAccess(task string) {
	if w.dataKeeper != nil {
		w.dataKeeper.NoteAccess(task)
	}
}

func (j *job) imageDigests(pulled map[string]Image) map[string]string {
	digests := map[string]string{}
	maps.Copy(digests, j.digests)
	for _, images := range []map[string]Image{j.images, pulled} {
		for name, img := range images {
			digests[name] = img.Digest
		}
	}
	return digests
}

// hasRun reports whether the task has started before. Its attempt does not tell, because a reboot raises that too.
func (j *job) hasRun() bool {
	return j.action.Streak > 0 || j.task.Last.StartedUnix > 0 || !j.task.Done.IsZero()
}

// prepareData passes on the result of a pull or creation.
func (j *job) prepareData(ctx context.Context, out actionResult) actionResult {
	if j.dataKeeper != nil && out.err == nil && !j.hasRun() {
		runtime.BeginCall(ctx, ReasonPreparing, "copying its data for a checkpoint")
		j.dataKeeper.Prepare(ctx, j.task.Task, j.imageDigests(out.images))
	}
	return out
}

// keepDataBeforeStart fails only if the agent is exiting.
func (j *job) keepDataBeforeStart(ctx context.Context) error {
	idOf := func(name string) string { return containerID(j.task.ID, name, j.task.Spec.Name, j.action.Attempt) }
	if j.dataKeeper == nil || j.hasRun() || !slices.Contains(j.action.Containers, idOf(j.task.Spec.StartOrder()[0].Name)) {
		return nil
	}
	j.dataKeeper.BeforeStart(ctx, j.task.Task, j.imageDigests(nil), func(name string) int {
		c, _ := j.cfg.Runtime.Get(ctx, idOf(name))
		return c.PID
	})
	return ctx.Err()
}

func (w *Worker) keepLayer(ctx context.Context, layer unneededLayer) error {
	locator, ok := w.cfg.Runtime.(layerLocator)
	if !ok || w.dataKeeper == nil || layer.Task.ID == "" || layer.Spec.Job() || converge.IsOneOff(&layer.Task) {
		return nil
	}
	dir, err := locator.LayerDir(ctx, layer.name)
	if dir == "" {
		return err
	}
	return w.dataKeeper.KeepLayer(ctx, layer.Task, layer.Container, dir)
}

// needsFilesOf reports whether a single replica should give up its overlap with the old task, to keep that one's data.
func (j *job) needsFilesOf(ctx context.Context, layer string, rec *layerRecord) bool {
	spec := &j.task.Spec
	mustOverlap := spec.ShareData || spec.Replicas > 1 || len(spec.Canary) > 0 || spec.BlueGreen != nil
	locator, ok := j.cfg.Runtime.(layerLocator)
	if mustOverlap || !ok || j.dataKeeper == nil {
		return false
	}
	old, err := j.cfg.Runtime.Get(ctx, rec.ID)
	dir, _ := locator.LayerDir(ctx, layer) // without it, the files are set aside later
	return err == nil && dir != "" && j.dataKeeper.HasData(ctx, dir, old.StartedAt)
}

// BeginAccess is [Worker.NoteAccess] for an access that lasts until end is called.
func (w *Worker) BeginAccess(task string) (end func()) {
	w.accesses.Store(&task, nil)
	w.NoteAccess(task)
	return func() { w.accesses.Delete(&task) }
}

// IsAccessed reports whether an access to a task has begun and not ended.
func (w *Worker) IsAccessed(task string) bool {
	for key := range w.accesses.Range {
		if *key.(*string) == task {
			return true
		}
	}
	return false
}
