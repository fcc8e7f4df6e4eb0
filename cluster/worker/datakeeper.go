package worker

import (
	"context"
	"errors"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/ctxtime"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// UseDataKeeper sets the keeper. Call it before Run.
func (w *Worker) UseDataKeeper(keeper DataKeeper) {
	w.host.DataKeeper = keeper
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
	if w.host.DataKeeper != nil {
		w.host.DataKeeper.NoteAccess(task)
	}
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
