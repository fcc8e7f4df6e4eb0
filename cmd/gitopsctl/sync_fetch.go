package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// The pause before another fetch doubles between these.
const (
	minFetchPause = time.Second
	maxFetchPause = 8 * time.Second
)

var errSourceTimeout = errors.New("timed out")

// sourceWaits has the reasons for which a fetch is repeated, with the end of their sentence after a timeout.
var sourceWaits = map[string]string{
	api.ReasonSourceUnreachable: "while the Git server was unreachable",
	catalog.SourceCheckPending:  "before the checks had passed",
	catalog.SourceCheckUnknown:  "while the checks could not be read",
	catalog.SourceCheckMissing:  "before the checks had passed",
}

// fetchLead is how long a fetch may delay the next one.
const fetchLead = 2 * time.Second

// fetchAll fills in the result or the error of each part. It fetches them in turn, but does not wait for a slow one.
func (c *cli) fetchAll(ctx context.Context, parts []syncPart, o syncOptions) {
	var group sync.WaitGroup
	defer group.Wait()
	for i := range parts {
		done := make(chan struct{})
		group.Go(func() {
			defer close(done)
			parts[i].result, parts[i].err = c.fetchPart(ctx, parts[i], o)
		})
		select {
		case <-done:
		case <-time.After(fetchLead):
		}
	}
}

func (c *cli) fetchPart(ctx context.Context, p syncPart, o syncOptions) (res api.Result, err error) {
	err = c.patient(ctx, func() (err error) {
		if p.stack != "" {
			res, err = c.fetch(ctx, "", p.stack, o)
		}
		wasJustRemoved := api.KindOf(err) == api.NotFound && p.source != ""
		if p.stack == "" || wasJustRemoved {
			res, err = c.fetch(ctx, p.source, "", o)
		}
		return err
	})
	if err != nil && o.wait && errors.Is(ctx.Err(), context.DeadlineExceeded) && !errors.Is(err, errSourceTimeout) {
		err = errSyncUnanswered
	}
	return res, err
}

// fetch syncs a source, or that of a stack. With o.wait it waits for checks, and for a Git server that does not answer,
// because the commit may be restarting that server.
func (c *cli) fetch(ctx context.Context, source, stack string, o syncOptions) (api.Result, error) {
	op := api.Operation{Kind: api.OpSync, Actor: c.actor(), Source: source, Stack: stack, SkipChecks: o.skipChecks}
	op.Revision = o.revision
	if o.wait {
		op.Reason = api.RetriedSync
	}
	for pause := minFetchPause; ; pause = min(2*pause, maxFetchPause) {
		op.ID = api.NewRequestID()
		res, err := c.daemon().Operate(ctx, op)
		failure, ok := errors.AsType[*api.Error](err)
		if ok && (failure.Reason == catalog.SourceCheckFailed || failure.Reason == catalog.SourceCheckSkipped) {
			return res, exitCode{exitStuck, err}
		}
		if !ok || sourceWaits[failure.Reason] == "" {
			return res, err
		}
		if pause == minFetchPause {
			c.noteWrapped(failure.Message + "; trying again until the timeout")
		}
		if !ctxtime.Sleep(ctx, pause) {
			return res, fmt.Errorf("%w %s: %w", errSourceTimeout, sourceWaits[failure.Reason], err)
		}
	}
}
