package main

import (
	"context"
	"errors"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// daemonPause is how long a command waits before it reconnects to a daemon that stopped.
const daemonPause = 250 * time.Millisecond

// patient calls do again each time that the daemon stops during it, until ctx ends. do must be safe to repeat.
func (c *cli) patient(ctx context.Context, do func() error) error {
	for isReported := false; ; isReported = true {
		err := do()
		isElecting := isReported && api.KindOf(err) == api.NoQuorum // a daemon leads a moment after it is back
		if !errors.Is(err, api.ErrGone) && !isElecting {
			return err
		}
		if !isReported {
			c.note("%v; waiting for it to come back", api.ErrGone)
		}
		if !ctxtime.Sleep(ctx, daemonPause) {
			return ctx.Err()
		}
	}
}

// errEnough ends a stream whose reader has what it waited for.
var errEnough = errors.New("enough")

// waitFor calls isDone now and after each change of the cluster state, until it reports true or fails. It survives
// restarts of the daemon, and skips states before the Raft index from, which do not show the command's own write.
func (c *cli) waitFor(ctx context.Context, from uint64, isDone func() (bool, error)) error {
	err := c.patient(ctx, func() error {
		return c.daemon().WatchChanges(ctx, func(change api.Change) error {
			if change.Index < from {
				return nil
			}
			if done, err := isDone(); err != nil || !done {
				return err
			}
			return errEnough
		})
	})
	if errors.Is(err, errEnough) {
		return nil
	}
	return err
}

// until is waitFor for a condition on the status of a stack, or of all stacks if it is empty.
func (c *cli) until(ctx context.Context, stack string, from uint64, isDone func(api.Status) (bool, error)) error {
	return c.waitFor(ctx, from, func() (bool, error) {
		st, err := c.daemon().Status(ctx, stack)
		if err != nil {
			return false, err
		}
		return isDone(st)
	})
}
