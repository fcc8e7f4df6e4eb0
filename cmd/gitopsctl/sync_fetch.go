package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cmd/internal/await"
)

// The pause before another fetch doubles between these.
const (
	minFetchPause = time.Second
	maxFetchPause = 8 * time.Second
)

var errSourceUnreachable = errors.New("timed out while the Git server was unreachable")

// fetch syncs a source, or that of a stack. With mayRetry it waits for a Git server that does not answer, because the
// commit may be restarting that server.
func (c *cli) fetch(ctx context.Context, source, stack string, mayRetry bool) (api.Result, error) {
	op := api.Operation{Kind: api.OpSync, Actor: c.actor(), Source: source, Stack: stack}
	if mayRetry {
		op.Reason = api.RetriedSync
	}
	for pause := minFetchPause; ; pause = min(2*pause, maxFetchPause) {
		op.ID = api.NewRequestID()
		res, err := c.daemon().Operate(ctx, op)
		var failure *api.Error
		if !errors.As(err, &failure) || failure.Reason != api.ReasonSourceUnreachable {
			return res, err
		}
		if pause == minFetchPause {
			c.noteWrapped(failure.Message + "; trying again until the timeout")
		}
		if !await.Sleep(ctx, pause) {
			return res, fmt.Errorf("%w: %w", errSourceUnreachable, err)
		}
	}
}
