package worker

import (
	"context"
	"errors"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file starts the successors that the leader has authorized, and abandons a backup for them if it is away.

const (
	// abandonedDir has a mark for each backup whose services this node has started again by itself.
	abandonedDir = "abandoned-backups"
	// abandonLimit is how long a start waits for a canceled backup. restic has been killed by then.
	abandonLimit = 12 * time.Second
)

var errAbandoned = errors.New("the node had no leader, so it started the services again and abandoned the backup")

// backupReaders tracks the backups that read stopped data right now, by ID.
type backupReaders struct {
	mu     sync.Mutex
	active map[string]*backupReader
}

type backupReader struct {
	cancel   context.CancelCauseFunc
	canceled time.Time
}

// WhileStopped runs the part of a backup that needs its services stopped. It fails if the node abandons that backup, even
// before a reboot. It may be called from any goroutine.
func (w *Worker) WhileStopped(ctx context.Context, backup string, read func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	r := &w.readers
	r.mu.Lock()
	if _, err := os.Stat(w.markPath(abandonedDir, backup)); err == nil {
		r.mu.Unlock()
		return errAbandoned
	}
	if r.active == nil {
		r.active = map[string]*backupReader{}
	}
	r.active[backup] = &backupReader{cancel: cancel}
	r.mu.Unlock()

	err := read(ctx)

	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.active, backup)
	if errors.Is(context.Cause(ctx), errAbandoned) {
		return errAbandoned
	}
	return err
}

// abandon gives a backup up if there is no leader, and reports whether its services may start.
func (w *Worker) abandon(backup string, now time.Time) (bool, error) {
	w.readers.mu.Lock()
	defer w.readers.mu.Unlock()
	mark := w.markPath(abandonedDir, backup)
	if _, err := os.Stat(mark); err != nil {
		if !w.isLeaderless() {
			return false, nil
		}
		if err := writeMark(mark, nil); err != nil {
			return false, err
		}
		w.log.Warn("no leader; starting the services that a backup has stopped", "operation", backup)
	}
	reader := w.readers.active[backup]
	if reader != nil && reader.canceled.IsZero() {
		reader.cancel(errAbandoned)
		reader.canceled = now
	}
	return reader == nil || now.Sub(reader.canceled) >= abandonLimit, nil
}

// startSuccessors lets the authorized tasks run that may. It returns when to try the others again, or zero.
func (w *Worker) startSuccessors(view *state.View, assigned []converge.Assignment, now time.Time) (wake time.Time) {
	r, ok := w.cfg.Log.(Replica)
	if !ok || w.isBehind {
		return wake
	}
	for _, a := range converge.Successors(view, assigned, w.containers, func(id string) converge.Memory { return w.memoryOf(id).Memory }) {
		m := w.memoryOf(a.ID)
		if !m.isSuccessor {
			mayStart, err := true, error(nil)
			if a.Backup != "" {
				mayStart, err = w.abandon(a.Backup, now)
			}
			if mayStart {
				err = r.SyncView() // or a power cut could bring the old image back on migrated data
			}
			if err != nil {
				w.log.Warn("failed to record the start of a task; retrying", "task", a.ID, "err", err)
			}
			m.isSuccessor = mayStart && err == nil
		}
		if m.isSuccessor {
			a.Desired = state.DesiredRun
		} else if w.isLeaderless() {
			wake = now.Add(time.Second)
		}
	}
	return wake
}

// forgetAbandoned removes the marks of the backups that have ended.
func (w *Worker) forgetAbandoned(view *state.View) {
	backups := w.markNames(abandonedDir)
	if len(backups) == 0 || w.isBehind {
		return
	}
	var needed []string
	for _, e := range state.Holds.All(view) {
		needed = append(needed, e.Value.Backup)
	}
	for _, e := range view.Tasks.All() {
		needed = append(needed, e.Value.Backup)
	}
	for _, backup := range backups {
		if !slices.Contains(needed, backup) {
			_ = os.Remove(w.markPath(abandonedDir, backup)) // the next sweep tries again
		}
	}
}
