package control

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// Controller is a named background loop. Create one with [OnNode] or [OnLeader].
//
// If the loop returns an error, it alone is restarted, with backoff. If it returns nil, it is
// finished. It must return when its context ends, after stopping everything that it started.
type Controller struct {
	name   string
	node   func(context.Context, State) error
	leader func(context.Context, Leader) error
}

// OnNode returns a controller that runs on every node for the life of the agent.
func OnNode(name string, run func(context.Context, State) error) Controller {
	return Controller{name: name, node: run}
}

// OnLeader returns a controller that runs on the leader. It is started again for each term.
func OnLeader(name string, run func(context.Context, Leader) error) Controller {
	return Controller{name: name, leader: run}
}

// Periodic says when periodic work runs. It is for programs that cannot import the internal package.
type Periodic = periodic.Work

// LeaderLoop is the function of a controller that runs on the leader.
type LeaderLoop = func(context.Context, Leader) error

// WrapLeader returns the controller with wrap applied to its loop, if it runs on the leader.
func (c Controller) WrapLeader(wrap func(LeaderLoop) LeaderLoop) Controller {
	if c.leader != nil {
		c.leader = wrap(c.leader)
	}
	return c
}

const (
	minBackoff = time.Second
	maxBackoff = 8 * time.Second
	// stableAfter is the run time after which a failure starts over at minBackoff.
	stableAfter = time.Minute
)

// Supervisor runs controllers and restarts those that fail.
type Supervisor struct {
	Logger *slog.Logger
	// Fatal, if set, is an error that no restart can fix. It stops all controllers.
	Fatal error
}

// RunNode runs the controllers created with [OnNode] and waits for them.
func (s Supervisor) RunNode(ctx context.Context, node State, controllers []Controller) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, c := range controllers {
		if c.node != nil {
			g.Go(func() error { return s.Retry(ctx, c.name, func() error { return c.node(ctx, node) }) })
		}
	}
	return g.Wait()
}

// RunLeader runs the controllers created with [OnLeader] and waits for them.
func (s Supervisor) RunLeader(ctx context.Context, leader Leader, controllers []Controller) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, c := range controllers {
		if c.leader != nil {
			g.Go(func() error { return s.Retry(ctx, c.name, func() error { return c.leader(ctx, leader) }) })
		}
	}
	return g.Wait()
}

// Retry calls run until it succeeds or ctx ends. It returns only fatal errors.
func (s Supervisor) Retry(ctx context.Context, name string, run func() error) error {
	for delay := minBackoff; ctx.Err() == nil; delay = min(2*delay, maxBackoff) {
		started := time.Now()
		err := run()
		if err == nil || ctx.Err() != nil {
			break
		}
		if errors.Is(err, s.Fatal) {
			return fmt.Errorf("%s: %w", name, err)
		}
		if time.Since(started) >= stableAfter {
			delay = minBackoff
		}
		s.Logger.Error("controller failed; restarting", "controller", name, "delay", delay.String(), "err", err)
		ctxtime.Sleep(ctx, delay)
	}
	return nil
}
