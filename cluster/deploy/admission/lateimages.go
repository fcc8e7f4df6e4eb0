package admission

import (
	"context"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file retries a deployment that was rolled back because CI had not pushed its image yet, or because the
// registry needed another login.

const (
	lateImageWindow   = time.Hour // after the rollback or login
	lateImageInterval = periodic.Tick
	// The lookups of a denied image slow down to this interval, because repeating a wrong login may lock its account.
	deniedImageInterval = 5 * time.Minute
)

// imageRetry is an occasion to deploy a release again.
type imageRetry struct {
	release string
	login   int64 // when the new login was stored, in Unix nanoseconds; 0 for a missing image
	denied  int64 // when it was rolled back for a denied image, in Unix nanoseconds, unless there is a new login
}

// covers reports whether using r has also used o. A denial that follows a retry is no new occasion.
func (r imageRetry) covers(o imageRetry) bool {
	return r.release == o.release && (r.login == o.login || o.denied != 0)
}

// RetryLateImages returns the controller that does so. It retries once for each occasion, because the node that failed
// may not see the image that the leader sees.
func (rv *Reviewer) RetryLateImages(
	operate func(context.Context, api.Operation) (api.Result, error),
) func(context.Context, control.Leader) error {
	return func(ctx context.Context, leader control.Leader) error {
		used := map[string]imageRetry{} // by stack
		due := map[string]time.Time{}   // likewise
		periodic.Work{Name: "late-images", Interval: lateImageInterval, Delay: lateImageInterval}.Do(ctx, func(*state.View) {
			for name := range rv.View().Stacks.All() {
				retry, images := findImageRetry(rv.View(), name, leader.Now().Log)
				if len(images) == 0 || used[name].covers(retry) {
					continue
				}
				if now := leader.Now().Log; retry.denied != 0 {
					if now.Before(due[name]) {
						continue
					}
					due[name] = now.Add(min(now.Sub(time.Unix(0, retry.denied))/3, deniedImageInterval))
				}
				if why := rv.checkImages(ctx, name, images); why != nil {
					if retry.login != 0 && why.ID == api.ReasonImageMissing { // repeating a wrong login may lock its account
						used[name] = retry
					}
					continue
				}
				// The lookups take time, in which an operator may act.
				if current, _ := findImageRetry(rv.View(), name, leader.Now().Log); current != retry {
					continue
				}
				op := api.Operation{
					Kind: api.OpRetry, ID: api.NewRequestID(), Stack: name, Actor: "gitopsd", Reason: "its image was pushed",
				}
				if retry.login != 0 {
					op.Reason = "its registry has a new login"
				}
				if _, err := operate(ctx, op); err != nil {
					rv.cfg.Logger.Warn("failed to retry a deployment whose image is available", "stack", name, "err", err)
					continue
				}
				used[name] = retry
			}
		})
		return nil
	}
}

// findImageRetry returns the occasion to retry a stack, and the images that must be available. Without an occasion,
// there are none.
func findImageRetry(v *state.View, stack string, now time.Time) (imageRetry, []plannedImage) {
	last := wantedRollback(v, stack)
	isDenied := last.Reason.ID == catalog.ImageDenied
	if !isDenied && last.Reason.ID != catalog.ImageMissing {
		return imageRetry{}, nil
	}
	images := imagesToPull(v, stack, last.Release, isDenied)
	var login time.Time
	for _, image := range images {
		stored, _, _ := sealedvalues.FindLogin(v, sealedvalues.RegistryOf(image.ref), team.ScopeOfStack(v, stack))
		if stored.SetAt.After(login) {
			login = stored.SetAt
		}
	}
	isPreview := api.IsPreviewSource(v.Stacks.Ref(stack).Value.Source)
	switch {
	case !isDenied && (now.Sub(last.Ended) <= lateImageWindow || isPreview): // a preview expires
		return imageRetry{release: last.Release}, images
	case login.After(last.Started) && now.Sub(login) <= lateImageWindow: // some registries deny with "not found"
		return imageRetry{release: last.Release, login: login.UnixNano()}, images
	case now.Sub(last.Ended) <= lateImageWindow: // some registries deny a repository that does not exist yet
		return imageRetry{release: last.Release, denied: last.Ended.UnixNano()}, images
	}
	return imageRetry{}, nil
}

// wantedRollback returns the outcome of the release that Git wants, if it was rolled back and no operator has stepped in.
func wantedRollback(v *state.View, name string) state.Outcome {
	e := v.Stacks.Ref(name)
	if e == nil || e.Value.Suspended != nil || e.Value.Removing {
		return state.Outcome{}
	}
	stack := &e.Value
	last := stack.Outcome
	if stack.Pinned != nil {
		if !deployment.WentBack(*stack) || len(stack.History) == 0 {
			return state.Outcome{}
		}
		last = stack.History[0]
	}
	if last.Kind != state.RolledBack || last.Release != stack.Wanted.Release {
		return state.Outcome{}
	}
	return last
}

// imagesToPull returns the images of a release that its services do not use now. With includeInUse, it returns all images
// of the services that change, because a login is also needed to pull one again, or onto another node.
func imagesToPull(v *state.View, stack, hash string, includeInUse bool) (images []plannedImage) {
	release, _ := v.Releases.Get(hash)
	for name, spec := range release.Value.Services {
		svc, _ := v.Services.Get(state.ServiceKey(stack, name))
		if spec == svc.Value.Stable {
			continue
		}
		running := v.ServiceSpec(svc.Value.Stable).Containers
		for _, c := range v.ServiceSpec(spec).Containers {
			isInUse := slices.ContainsFunc(running, func(o manifest.Container) bool { return o.Image == c.Image })
			isPulled := !c.IsBuilt() && c.Image != manifest.ScratchImage
			if isPulled && (includeInUse || !isInUse) {
				images = append(images, plannedImage{stack, c.Image, c.Platform, c.PullPolicy})
			}
		}
	}
	return images
}

// checkImages returns the warning for the first of a stack's images that is not available, or nil.
func (rv *Reviewer) checkImages(ctx context.Context, stack string, images []plannedImage) *state.Reason {
	ctx, cancel := context.WithTimeout(runtime.PullAs(ctx, team.ScopeOfStack(rv.View(), stack)), lookupTimeout)
	defer cancel()
	for _, image := range images {
		if why := rv.checkImage(ctx, image); why != nil {
			return why
		}
	}
	return nil
}
