package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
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

// fetchLead is how long a fetch may delay the next one.
const fetchLead = 2 * time.Second

// fetchAll fills in the result or the error of each part. It fetches them in turn, but does not wait for a slow one.
func (c *cli) fetchAll(ctx context.Context, parts []syncPart, mayRetry bool) {
	var group sync.WaitGroup
	defer group.Wait()
	for i := range parts {
		done := make(chan struct{})
		group.Go(func() {
			defer close(done)
			parts[i].result, parts[i].err = c.fetchPart(ctx, parts[i], mayRetry)
		})
		select {
		case <-done:
		case <-time.After(fetchLead):
		}
	}
}

func (c *cli) fetchPart(ctx context.Context, p syncPart, mayRetry bool) (res api.Result, err error) {
	err = c.patient(ctx, func() (err error) {
		if p.stack != "" {
			res, err = c.fetch(ctx, "", p.stack, mayRetry)
		}
		wasJustRemoved := api.KindOf(err) == api.NotFound && p.source != ""
		if p.stack == "" || wasJustRemoved {
			res, err = c.fetch(ctx, p.source, "", mayRetry)
		}
		return err
	})
	if err != nil && mayRetry && errors.Is(ctx.Err(), context.DeadlineExceeded) && !errors.Is(err, errSourceUnreachable) {
		err = errSyncUnanswered
	}
	return res, err
}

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
