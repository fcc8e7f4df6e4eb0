package worker

import (
	"context"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// UseDataKeeper sets the keeper. Call it before Run.
func (w *Worker) UseDataKeeper(keeper taskrun.DataKeeper) {
	w.host.DataKeeper = keeper
	if user, needsSpace := w.cfg.Runtime.(runtime.SpaceUser); needsSpace {
		user.UseSpaceFreer(keeper.FreeSpace)
	}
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
	leases, ok := w.cfg.Leases.(pauser)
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

// databasePollInterval is how often the worker checks whether a new image has used a database.
const databasePollInterval = time.Second

// reportDataUse adds what the keeper has observed to the reports. It returns when to do that again, or zero.
func (w *Worker) reportDataUse(assigned []converge.Assignment, now time.Time) (next time.Time) {
	if w.host.DataKeeper == nil {
		return next
	}
	for i := range assigned {
		a := &assigned[i]
		report, isReported := w.lastReports[a.ID]
		if !isReported {
			continue
		}
		copyTime, hasUsedDatabase, isWatching := w.host.DataKeeper.Observe(a.ID)
		report.CopyTime = max(a.Last.CopyTime, manifest.Duration(copyTime.Truncate(progressInterval)))
		report.HasUsedDatabase = a.Last.HasUsedDatabase || hasUsedDatabase
		w.lastReports[a.ID] = report
		if isWatching {
			next = now.Add(databasePollInterval)
		}
	}
	return next
}
