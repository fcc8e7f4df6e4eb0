package admission

import (
	"context"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/ctxtime"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/team"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file retries a deployment that was rolled back because CI had not pushed its image yet.

const (
	lateImageWindow   = time.Hour // after the rollback
	lateImageInterval = 15 * time.Second
)

// RetryLateImages returns the controller that does so. It retries a release once, because the node that failed may
// not see the image that the leader sees.
func (rv *Reviewer) RetryLateImages(
	operate func(context.Context, api.Operation) (api.Result, error),
) func(context.Context, control.Leader) error {
	return func(ctx context.Context, leader control.Leader) error {
		retried := map[string]string{} // release by stack
		for ctxtime.Sleep(ctx, lateImageInterval) {
			for name := range rv.View().Stacks.All() {
				lacking := func() string { return releaseLackingImage(rv.View(), name, leader.Now().Log) }
				release := lacking()
				// The lookups take time, in which an operator may act.
				if release == "" || retried[name] == release || !rv.hasImages(ctx, name, release) || lacking() != release {
					continue
				}
				_, err := operate(ctx, api.Operation{
					Kind: api.OpRetry, ID: api.NewRequestID(), Stack: name, Actor: "gitopsd", Reason: "its image was pushed",
				})
				if err != nil {
					rv.cfg.Logger.Warn("failed to retry a deployment whose image was pushed", "stack", name, "err", err)
					continue
				}
				retried[name] = release
			}
		}
		return nil
	}
}

// releaseLackingImage returns the release that Git wants, if it was recently rolled back for a missing image.
func releaseLackingImage(v *state.View, name string, now time.Time) string {
	e := v.Stacks.Ref(name)
	if e == nil || e.Value.Suspended != nil || e.Value.Removing {
		return ""
	}
	stack := &e.Value
	last := stack.Outcome
	if stack.Pinned != nil {
		if !reconcile.WentBack(*stack) || len(stack.History) == 0 {
			return ""
		}
		last = stack.History[0]
	}
	isMissing := last.Kind == state.RolledBack && last.Reason.ID == worker.ReasonImageMissing
	if !isMissing || last.Release != stack.Wanted.Release || now.After(last.Ended.Add(lateImageWindow)) {
		return ""
	}
	return last.Release
}

// hasImages reports whether a release has images that its services do not use now, and all of them are available.
func (rv *Reviewer) hasImages(ctx context.Context, stack, hash string) (found bool) {
	v := rv.View()
	ctx, cancel := context.WithTimeout(worker.PullAs(ctx, team.ScopeOfStack(v, stack)), lookupTimeout)
	defer cancel()
	release, _ := v.Releases.Get(hash)
	for name, spec := range release.Value.Services {
		svc, _ := v.Services.Get(state.ServiceKey(stack, name))
		running := v.ServiceSpec(svc.Value.Stable).Containers
		for _, c := range v.ServiceSpec(spec).Containers {
			isInUse := slices.ContainsFunc(running, func(o manifest.Container) bool { return o.Image == c.Image })
			if isInUse || c.IsBuilt() || c.Image == manifest.ScratchImage {
				continue
			}
			if rv.checkImage(ctx, plannedImage{stack, c.Image, c.Platform, c.PullPolicy}) != nil {
				return false
			}
			found = true
		}
	}
	return found
}
