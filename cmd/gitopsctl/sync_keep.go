package main

import (
	"context"
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file ends a wait after the switch of a blue-green rollout, if its keep would outlast the timeout.

// afterKeep is the time that a deployment is expected to need after keep, to stop the old tasks and check its sites.
const afterKeep = 30 * time.Second

// outlastsTimeout reports whether a stack only keeps its previous version, and will not be done before ctx ends.
func outlastsTimeout(ctx context.Context, p api.Progress) bool {
	deadline, hasTimeout := ctx.Deadline()
	return hasTimeout && p.End == "" && p.KeepsFor > 0 && time.Until(deadline) < p.KeepsFor.Std()+afterKeep
}

// endAtSwitch returns the progress as the ending of a deployment that has succeeded.
func endAtSwitch(p api.Progress) api.Progress {
	p.End = api.EndDeployed
	p.Reason = state.Reason{ID: api.ReasonCanary, Message: fmt.Sprintf("the new version serves all traffic; the previous "+
		"one is kept for %s, which is too long to wait for. Until then, a failure still rolls it back", p.KeepsFor)}
	return p
}

// endsAtSwitch returns the endings of a source's stacks, or of one, if only keeps that outlast the timeout are left.
// Otherwise it returns nil. seen has the latest progress of each stack that the daemon has reported so far.
func (c *cli) endsAtSwitch(ctx context.Context, source, stack string, seen map[string]api.Progress) ([]api.Progress, error) {
	hasLongKeep := false
	for _, p := range seen {
		if p.End == "" && !outlastsTimeout(ctx, p) {
			return nil, nil
		}
		hasLongKeep = hasLongKeep || p.End == ""
	}
	if !hasLongKeep {
		return nil, nil
	}
	if stack == "" {
		st, err := c.daemon().Status(ctx, "")
		if err != nil {
			return nil, err
		}
		for _, s := range st.Stacks {
			if _, isSeen := seen[s.Name]; s.Source == source && !isSeen {
				return nil, nil // its first report is about to arrive
			}
		}
	}
	var ends []api.Progress
	for _, name := range state.Keys(seen) {
		p := seen[name]
		if p.End == "" {
			p = endAtSwitch(p)
			c.noteWrapped(p.Stack + ": " + p.Reason.Message)
		}
		ends = append(ends, p)
	}
	return ends, nil
}
