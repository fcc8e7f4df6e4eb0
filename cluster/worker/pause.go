package worker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/keeper/lease"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
)

// This file pauses tasks briefly, and keeps that from counting as drift or as a failed health check.

// pauser is the optional part of [Leases] that pauses control groups, and resumes them even if this agent fails.
type pauser interface {
	Pause(ctx context.Context, cgroups []string, limit time.Duration, f func(context.Context) error) error
	ExpectPause(lifetime time.Duration) bool
}

var _ pauser = (*lease.Book)(nil)

// pauses records when containers were paused. It is safe for concurrent use.
type pauses struct {
	mu   sync.Mutex
	byID map[string]*pause // the last pause of each container
}

type pause struct {
	began, ended time.Time // ended is zero while it lasts
	done         chan struct{}
}

func (p *pauses) begin(ids []string) (end func() time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.byID == nil {
		p.byID = map[string]*pause{}
	}
	maps.DeleteFunc(p.byID, func(_ string, old *pause) bool {
		return !old.ended.IsZero() && time.Since(old.ended) > time.Hour
	})
	next := &pause{began: time.Now(), done: make(chan struct{})}
	for _, id := range ids {
		p.byID[id] = next
	}
	return func() time.Duration {
		p.mu.Lock()
		defer p.mu.Unlock()
		next.ended = time.Now()
		close(next.done)
		return next.ended.Sub(next.began)
	}
}

// since returns how much of a container's last pause lies after a time.
func (p *pauses) since(id string, t time.Time) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	last := p.byID[id]
	if last == nil {
		return 0
	}
	end := last.ended
	if end.IsZero() {
		end = time.Now()
	}
	return max(0, min(end.Sub(t), end.Sub(last.began)))
}

// await returns when a container is not paused, or when ctx ends.
func (p *pauses) await(ctx context.Context, id string) {
	p.mu.Lock()
	last := p.byID[id]
	p.mu.Unlock()
	if last != nil {
		select {
		case <-last.done:
		case <-ctx.Done():
		}
	}
}

// conceal shows a container as running if this worker has paused it since its observation began.
func (p *pauses) conceal(c runtime.Container, observed time.Time) runtime.Container {
	if c.Phase == runtime.Paused && p.since(c.ID, observed) > 0 {
		c.Phase = runtime.Running
	}
	return c
}

// excuse returns a probe that is repeated, with a new timeout, if a pause may have made it fail. A probe that hangs
// mostly outside a pause still fails.
func (p *pauses) excuse(
	checking context.Context, id string, timeout time.Duration, probe func(context.Context) error,
) func(context.Context) error {
	attempt := func(ctx context.Context) (isExcused bool, err error) {
		began := time.Now()
		err = probe(ctx)
		paused := p.since(id, began)
		return err != nil && paused > 0 && (ctx.Err() == nil || 2*paused > time.Since(began)), err
	}
	return func(ctx context.Context) error {
		isExcused, err := attempt(ctx)
		for isExcused && checking.Err() == nil {
			p.await(checking, id)
			again, cancel := context.WithTimeout(checking, timeout)
			isExcused, err = attempt(again)
			cancel()
		}
		return err
	}
}

// WhilePaused calls f while no container of the selected tasks runs, and returns the length of the pause. The
// containers resume after limit at the latest, with [context.DeadlineExceeded]. It may be called from any goroutine.
func (w *Worker) WhilePaused(
	ctx context.Context, selected func(task string) bool, limit time.Duration, f func(context.Context) error,
) (time.Duration, error) {
	freezer, ok := w.cfg.Leases.(pauser)
	if !ok {
		return 0, errors.New("this agent cannot pause containers")
	}
	before, err := w.processesOf(ctx, selected)
	if err != nil {
		return 0, err
	}
	var ids, groups []string
	for id, process := range before {
		if process.phase == runtime.Running {
			ids, groups = append(ids, id), append(groups, w.host.Cgroup(id))
		}
	}
	end := w.pauses.begin(ids)
	err = freezer.Pause(ctx, groups, limit, f)
	took := end()
	if err != nil {
		return took, err
	}
	after, err := w.processesOf(ctx, selected)
	if err == nil && !maps.Equal(before, after) {
		err = errors.New("a container started or stopped during the pause")
	}
	return took, err
}

type containerProcess struct {
	phase runtime.Phase
	pid   int
}

// processesOf lists the started containers of the selected tasks.
func (w *Worker) processesOf(ctx context.Context, selected func(string) bool) (map[string]containerProcess, error) {
	listing, cancel := context.WithTimeout(ctx, driftTimeout)
	defer cancel()
	all, err := w.host.ListContainers(listing)
	if err != nil {
		return nil, fmt.Errorf("list containers: %s", err.Error()) // its timeout is not that of the pause
	}
	found := map[string]containerProcess{}
	for _, c := range all {
		if w.ownsContainer(c) && c.Phase != runtime.Created && selected(c.Labels[taskrun.LabelTask]) {
			found[c.ID] = containerProcess{c.Phase, c.PID}
		}
	}
	return found, nil
}
