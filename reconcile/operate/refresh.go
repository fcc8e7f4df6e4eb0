package operate

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/accept/ties"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maxTriggerDigests limits the digests that one entry of the history names.
const maxTriggerDigests = 20

// Refresh deploys the new digests of a stack's tags as a release of its own, and builds on those of base images.
func Refresh(v *state.View, req images.Request, now time.Time) (images.Result, error) {
	e, _ := v.Stacks.Get(req.Stack)
	stack := e.Value
	if stack.Applied == nil {
		return images.Result{Message: req.Stack + " is not deployed"}, nil
	}
	next, moved, r := images.Move(v, req)
	rebuilt, bases := images.Rebuild(v, req, next)
	if len(moved)+len(bases) == 0 {
		return r, nil
	}
	if obstacle := refreshObstacle(v, &stack); obstacle != "" {
		return images.Result{}, fmt.Errorf("%s keeps its images, because %s", req.Stack, obstacle)
	}
	if len(moved) > 0 {
		r.Changes = deployDigests(v, &stack, &next, imageTrigger(moved, req.IsCanary), now)
	}
	if len(bases) > 0 {
		item, note := queueRebuild(v, &stack, &rebuilt, imageTrigger(bases, true))
		r.Changes = append(r.Changes, item...)
		r.Message = strings.TrimPrefix(strings.TrimPrefix(r.Message, images.UpToDate)+"; "+note, "; ")
	}
	if len(moved) > 0 || stack.Wanted.Release != e.Value.Wanted.Release {
		r.Changes = append(r.Changes, state.Put(req.Stack, e.Version, stack))
	}
	return r, nil
}

// deployDigests begins the deployment of a variant of the stack's base release.
func deployDigests(v *state.View, stack *state.Stack, next *manifest.Stack, trigger state.Trigger, now time.Time) state.Item {
	base := images.Base(v, stack)
	release, item := accept.StoreVariant(v, next, base.Release)
	images.Remember(v, stack)
	if stack.Wanted.Release == base.Release {
		stack.Wanted.Release = release
		stack.Wanted.Trigger = trigger
	}
	if deployment.WentBack(*stack) {
		stack.Pinned = nil
		item = append(item, deployment.RestartRelocated(v, stack, accept.ReleaseOf(next), now)...)
	}
	deployment.Begin(stack, state.Applied{Revision: base.Revision, Release: release}, trigger, now)
	return item
}

// queueRebuild makes a stack want a release with new builds, and says so. Like any refresh, it needs no approval.
func queueRebuild(v *state.View, s *state.Stack, rebuilt *manifest.Stack, trigger state.Trigger) (state.Item, string) {
	wanted := lookup.ReleaseByHash(v, lookup.Stack(v, s.Name).Wanted.Release)
	isFrozen := s.Suspended != nil || s.Pinned != nil && !deployment.WentBack(*s)
	release, item := accept.StoreVariant(v, rebuilt, s.Applied.Release)
	subject := "the build of " + s.Name + " on the current " + trigger.Names
	switch {
	case isFrozen || s.Wanted.Decision != state.DecisionAccepted || !images.IsRenderingOf(v, rebuilt, wanted):
		return nil, subject + " is left out, because the stack is not in sync with Git; see `gitopsctl status " + s.Name + "`"
	case release == s.Wanted.Release:
		return nil, subject + " has already begun; if it has failed or was rolled back, run `gitopsctl retry " + s.Name + "`"
	}
	s.Wanted.Release = release
	s.Wanted.Trigger = trigger
	s.Approved = release
	s.Waits = nil
	return item, "starting " + subject + "; a service is updated if its image changes"
}

// refreshObstacle returns why a stack cannot begin a deployment now, or "".
func refreshObstacle(v *state.View, s *state.Stack) string {
	switch {
	case s.Removing || change.IsKept(s):
		return "it has left Git"
	case deployment.IsReturning(s) || deployment.AwaitsFailureHook(s) || deployment.IsRollingBackData(v, s.Name):
		return "it is being rolled back: refresh it afterward"
	case ties.WentBackWithOthers(s):
		return "it was rolled back with another stack: see `gitopsctl status " + s.Name + "`"
	}
	return ""
}

// imageTrigger returns the trigger for some references of the form TAG@DIGEST.
func imageTrigger(references []string, isCanary bool) state.Trigger {
	references = slices.Compact(slices.Sorted(slices.Values(references)))
	var tags []string
	for _, reference := range references {
		tag, _, _ := strings.Cut(reference, "@")
		tags = append(tags, tag)
	}
	trigger := deployment.NewTrigger(state.TriggerImage, tags)
	trigger.Digests = strings.Join(references[:min(len(references), maxTriggerDigests)], ", ")
	trigger.IsCanary = isCanary
	return trigger
}

// Unpin lets a stack follow Git again. An unchanged tag keeps the digest that runs, and the next refresh may deploy any.
// The caller writes the stack in one item with the returned changes.
func Unpin(v *state.View, s *state.Stack) (item state.Item) {
	if wanted, isStored := v.Rendered(s.Wanted.Release); isStored {
		item = accept.SetWanted(v, s, new(images.Inherit(v, &wanted)))
	}
	s.Pinned = nil
	s.RolledBackImages = nil
	return item
}

// describeRepeated returns the end of a retry's message, which names the digests that it deploys again.
func describeRepeated(v *state.View, s *state.Stack, service string) string {
	if hasGitMovedOn := s.IsRollback() && len(s.History) > 0 && s.History[0].Release != s.Wanted.Release; hasGitMovedOn {
		return ""
	}
	var references []string
	for _, r := range images.Failed(v, s) {
		if service == "" || service == r.Service || s.Pinned != nil {
			references = append(references, r.Image+"@"+r.Digest)
		}
	}
	if len(references) == 0 {
		return ""
	}
	slices.Sort(references)
	return fmt.Sprintf("; this repeats %s, and `gitopsctl refresh %s` deploys a newer build",
		state.ListSome(slices.Compact(references)), s.Name)
}
