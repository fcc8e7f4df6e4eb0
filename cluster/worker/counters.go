package worker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
)

// Sample is a running container with its counters.
type Sample struct {
	runtime.Container
	runtime.Counters
	Task, Name, Cgroup string
	Attempt            int
	Time               time.Time
}

// publishRunning makes the loop's list of running containers available to other goroutines.
func (w *Worker) publishRunning() {
	var running []runtime.Container
	for _, c := range w.containers {
		if found := w.containersByID[c.ID]; found.Phase == runtime.Running || found.Phase == runtime.Paused {
			running = append(running, found)
		}
	}
	before := w.host.Running.Swap(&running)
	if before != nil && slices.EqualFunc(*before, running, func(a, b runtime.Container) bool { return a.ID == b.ID }) {
		return
	}
	for changed := range w.runningWatchers.Range {
		(*changed.(*func()))()
	}
}

// WatchRunning calls changed whenever containers have started or stopped, until ctx ends. changed must not block.
func (w *Worker) WatchRunning(ctx context.Context, changed func()) {
	w.runningWatchers.Store(&changed, nil)
	defer w.runningWatchers.Delete(&changed)
	<-ctx.Done()
}

// Samples reads the counters of the running containers of the selected tasks, sorted by task. It
// may be called from any goroutine.
func (w *Worker) Samples(ctx context.Context, selected func(task string) bool) ([]Sample, error) {
	reader, ok := w.cfg.Inspector.(runtime.CounterReader)
	if !ok {
		return nil, nil
	}
	return w.sample(selected, func(c runtime.Container) (runtime.Counters, error) { return reader.Counters(ctx, c) })
}

// Totals is like [Worker.Samples] for all tasks, with only the CPU time and the working set. It opens no file.
func (w *Worker) Totals(ctx context.Context) ([]Sample, error) {
	return w.sample(func(string) bool { return true }, func(c runtime.Container) (runtime.Counters, error) {
		stats, err := w.cfg.Inspector.Stats(ctx, c.ID)
		return runtime.Counters{CPU: stats.CPUTotal, WorkingSet: int64(stats.Memory)}, err
	})
}

func (w *Worker) sample(
	selected func(task string) bool, read func(runtime.Container) (runtime.Counters, error),
) ([]Sample, error) {
	running := w.host.Running.Load()
	if running == nil || w.cfg.Inspector == nil {
		return nil, nil
	}
	var out []Sample
	for _, c := range *running {
		if !selected(c.Labels[taskrun.LabelTask]) {
			continue
		}
		counters, err := read(c)
		if errors.Is(err, runtime.ErrNotFound) {
			continue
		}
		if err != nil {
			return out, fmt.Errorf("read the counters of container %s: %w", c.ID, err)
		}
		o := taskrun.ToObserved(c)
		out = append(out, Sample{c, counters, o.Task, o.Name, w.host.Cgroup(c.ID), o.Attempt, time.Now()})
	}
	return out, nil
}
