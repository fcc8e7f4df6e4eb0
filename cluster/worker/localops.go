package worker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// This file stops, starts and restarts services without the leader. Their tasks stay, and get a new attempt.

const (
	stopsDir = "local-stops"
	stopPoll = 100 * time.Millisecond
)

// call runs a function in the loop, and waits for its result.
func (w *Worker) call(ctx context.Context, f func() error) error {
	result := make(chan error, 1)
	w.post(ctx, func() { result <- f() })
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// StopServices keeps services stopped, by key, also across reboots. It waits until their containers have exited.
func (w *Worker) StopServices(ctx context.Context, keys []string, stop state.LocalStop) error {
	return w.interrupt(ctx, keys, func() error {
		for _, key := range keys {
			if err := writeMark(w.markPath(stopsDir, key), manifest.Canonical(stop)); err != nil {
				return fmt.Errorf("record the stop: %w", err)
			}
			w.localStops[key] = stop
		}
		return nil
	})
}

// StoppedServices returns those of the services of which this node keeps a task stopped.
func (w *Worker) StoppedServices(ctx context.Context, keys []string) ([]string, error) {
	var stopped []string
	err := w.call(ctx, func() error {
		for _, key := range keys {
			if _, isStopped := w.localStops[key]; isStopped {
				stopped = append(stopped, key)
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return stopped, nil
}

// ReleaseServices ends the stops of services. Their outdated tasks stay stopped until the leader has replaced them.
func (w *Worker) ReleaseServices(ctx context.Context, keys []string) error {
	if r, ok := w.cfg.Log.(Replica); ok {
		if err := r.SyncView(); err != nil { // or a power cut could make an outdated task look current
			return fmt.Errorf("record the start: %w", err)
		}
	}
	return w.call(ctx, func() error {
		for _, key := range keys {
			stop, isStopped := w.localStops[key]
			if !isStopped {
				continue
			}
			stop.IsEnded = true
			if err := writeMark(w.markPath(stopsDir, key), manifest.Canonical(stop)); err != nil {
				return fmt.Errorf("record the start: %w", err)
			}
			w.localStops[key] = stop
		}
		return nil
	})
}

// StartServices reverts [Worker.StopServices] even for outdated tasks, and reports whether one of the services was stopped.
func (w *Worker) StartServices(ctx context.Context, keys []string) (bool, error) {
	wasStopped := false
	err := w.call(ctx, func() (err error) {
		for _, key := range keys {
			if _, isStopped := w.localStops[key]; isStopped {
				wasStopped = true
				endErr := w.endStop(key)
				err = errors.Join(err, endErr)
			}
		}
		return err
	})
	return err == nil && wasStopped, err
}

// RestartServices ends the current attempts of the services' tasks, and waits until their containers have exited. It
// refuses if a task that runs could not start again.
func (w *Worker) RestartServices(ctx context.Context, keys []string) error {
	return w.interrupt(ctx, keys, func() error {
		var tasks []string
		for _, a := range w.assignments(w.cfg.Log.View()) {
			_, isStopped := w.localStops[a.Key()]
			if !slices.Contains(keys, a.Key()) || a.Desired == state.DesiredStop || converge.IsOneOff(&a.Task) || isStopped {
				continue
			}
			if gate := w.memoryOf(a.ID).gate; gate.ID != "" && w.lastReports[a.ID].Running() && len(keys) == 1 {
				return fmt.Errorf("%s keeps running, because it could not start again: %s", a.ID, gate.Message)
			}
			tasks = append(tasks, a.ID)
		}
		if len(tasks) == 0 {
			return errors.New("it has no task that is meant to run; see `gitopsctl status`")
		}
		for _, id := range tasks {
			w.memoryOf(id).Interrupted = w.lastReports[id].Attempt
		}
		return nil
	})
}

// interrupt runs begin in the loop, and waits for the exit of the containers that the services have then.
func (w *Worker) interrupt(ctx context.Context, keys []string, begin func() error) error {
	running := w.host.RunningContainers()
	if err := w.call(ctx, begin); err != nil {
		return err
	}
	for id, task := range running {
		isOwn := slices.ContainsFunc(keys, func(key string) bool { return state.IsTaskOf(task, key) })
		for isOwn && w.host.RunningContainers()[id] != "" {
			if !ctxtime.Sleep(ctx, stopPoll) {
				return fmt.Errorf("%s has not exited yet: %w", task, ctx.Err())
			}
		}
	}
	return nil
}

func (w *Worker) endStop(key string) error {
	if err := removeMark(w.markPath(stopsDir, key)); err != nil {
		return fmt.Errorf("remove the stop of %s: %w", key, err)
	}
	delete(w.localStops, key)
	return nil
}

// loadStops reads the marks. One that is unreadable still counts.
func (w *Worker) loadStops() {
	w.localStops = map[string]state.LocalStop{}
	for _, key := range w.markNames(stopsDir) {
		var stop state.LocalStop
		if data, err := os.ReadFile(w.markPath(stopsDir, key)); err != nil || json.Unmarshal(data, &stop) != nil {
			stop = state.LocalStop{Why: "stopped on its node"}
		}
		w.localStops[key] = stop
	}
}

// isEnded reports whether `start` has ended a stop, on any node, or its service has left.
func (w *Worker) isEnded(view *state.View, key string, stop state.LocalStop) bool {
	record, _ := state.LocalStops.OnNode(w.cfg.Node).Get(view, key)
	isStarted := stop.IsEnded || record.Value.IsEnded && record.Value.Request == stop.Request
	return !w.isBehind && (isStarted || !view.Services.Has(key))
}

// applyStops marks the tasks of stopped services. After its end, a stop stays in force for the outdated tasks.
func (w *Worker) applyStops(view *state.View, assigned []converge.Assignment) {
	for key, stop := range w.localStops {
		isOutdated := func(a converge.Assignment) bool { return a.Key() == key && converge.AwaitsReplacement(view, &a.Task) }
		if !w.isEnded(view, key, stop) || slices.ContainsFunc(assigned, isOutdated) {
			continue
		}
		if err := w.endStop(key); err != nil {
			w.log.Warn("failed to start a service; retrying", "err", err)
		}
	}
	for i := range assigned {
		a := &assigned[i]
		m := w.memoryOf(a.ID)
		m.gate = a.Gate
		stop, isStopped := w.localStops[a.Key()]
		if isStopped && w.isEnded(view, a.Key(), stop) {
			isStopped = converge.AwaitsReplacement(view, &a.Task)
			stop.Why = "stays stopped until the leader replaces it with the new version"
		}
		if isStopped && !converge.IsOneOff(&a.Task) {
			a.StopLocally(&m.Memory, w.containers, stop)
		}
	}
}

// unreportedStops returns the changes that make the log's records match the marks.
func (w *Worker) unreportedStops(view *state.View) (changes []state.Change) {
	records := state.LocalStops.OnNode(w.cfg.Node)
	for _, key := range state.Keys(w.localStops) {
		stop := w.localStops[key]
		e, exists := records.Get(view, key)
		if !exists || e.Value.Request != stop.Request || stop.IsEnded && !e.Value.IsEnded {
			changes = append(changes, records.Set(key, stop))
		}
	}
	for key, e := range records.All(view) {
		if _, isStopped := w.localStops[key]; !isStopped {
			changes = append(changes, records.Delete(key, e.Version))
		}
	}
	return changes
}
