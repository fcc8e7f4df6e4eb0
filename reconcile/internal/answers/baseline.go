package answers

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/sites"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file decides how long a deployment waits for its sites before it changes anything.

// AwaitedBaseline returns until when a deployment that has just begun waits for the answers from before it, or zero.
func AwaitedBaseline(g *sites.Groups, e *state.Entry[state.Stack], now time.Time) time.Time {
	s := &e.Value
	until := e.At.Add(baselineWait)
	isAwaited := func(site *state.Site) bool {
		return site.Grade == state.SiteWorking && !site.Asked.After(s.Outcome.Started)
	}
	isNew := deployment.IsOpen(s) && now.Before(until)
	if isNew && slices.ContainsFunc(g.SitesOf(s.Name), isAwaited) && !deployment.HasBegun(g.View, s) {
		return until
	}
	return time.Time{}
}
