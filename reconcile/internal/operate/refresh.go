package operate

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/accept"
	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/images"
	"github.com/gitopsd/gitopsd/reconcile/internal/ties"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// maxTriggerDigests limits the digests that one entry of the history names.
const maxTriggerDigests = 20

// Refresh deploys the new digests of a stack's tags as a release of its own.
func Refresh(v *state.View, req images.Request, now time.Time) (images.Result, error) {
	e, _ := v.Stacks.Get(req.Stack)
	stack := e.Value
	if images.UsesPins(v, &stack) {
		return images.RefreshPins(v, req, now)
	}
	if stack.Applied == nil {
		return images.Result{Message: req.Stack + " is not deployed"}, nil
	}
	next, moved, r := images.Move(v, req)
	if len(moved) == 0 {
		return r, nil
	}
	if obstacle := refreshObstacle(v, &stack); obstacle != "" {
		return images.Result{}, fmt.Errorf("%s keeps its images, because %s", req.Stack, obstacle)
	}
	base := images.Base(v, &stack)
	release, item := accept.StoreVariant(v, &next, base.Release)
	trigger := imageTrigger(moved, req.IsCanary)
	images.Remember(v, &stack)
	if stack.Wanted.Release == base.Release {
		stack.Wanted.Release = release
		stack.Wanted.Trigger = trigger
	}
	if deployment.WentBack(stack) {
		stack.Pinned = nil
		item = append(item, deployment.RestartRelocated(v, &stack, accept.ReleaseOf(&next), now)...)
	}
	deployment.Begin(&stack, state.Applied{Revision: base.Revision, Release: release}, trigger, now)
	item = append(item, state.Put(req.Stack, e.Version, stack))
	r.Changes = item
	return r, nil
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
