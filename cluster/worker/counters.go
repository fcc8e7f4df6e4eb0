package worker

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/taskrun"
)

// Sample is a running container with its counters.
type Sample struct {
	Container
	Counters
	Task, Name, Cgroup string
	Attempt            int
	Time               time.Time
}

// publishRunning makes the loop's list of running containers available to other goroutines.
func (w *Worker) publishRunning() {
	var running []Container
	for _, c := range w.containers {
		if found := w.containersByID[c.ID]; found.Phase == Running || found.Phase == Paused {
			running = append(running, found)
		}
	}
	w.host.Running.Store(&running)
}

// Samples reads the counters of the running containers of the selected tasks, sorted by task. It
// may be called from any goroutine.
func (w *Worker) Samples(ctx context.Context, selected func(task string) bool) ([]Sample, error) {
	reader, ok := w.cfg.Inspector.(CounterReader)
	running := w.host.Running.Load()
	if !ok || running == nil {
		return nil, nil
	}
	var out []Sample
	for _, c := range *running {
		if !selected(c.Labels[taskrun.LabelTask]) {
			continue
		}
		counters, err := reader.Counters(ctx, c)
		if errors.Is(err, ErrNotFound) {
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
