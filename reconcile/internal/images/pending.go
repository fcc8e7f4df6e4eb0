package images

import (
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file delays a refresh until its beforeUpdate snapshot exists. The old digest stays pinned
// until then, so no task can get the new one, whatever the reason for creating the task.

func pendingImageName(stack string, ref Ref) string {
	return state.ServiceKey(stack, ref.Service) + "/" + ref.Container
}

// deletePendingImage returns the change that cancels a container's waiting refresh, if it has one.
func deletePendingImage(v *state.View, stack string, ref Ref) state.Item {
	name := pendingImageName(stack, ref)
	if e, ok := state.PendingImages.Get(v, name); ok {
		return state.Item{state.PendingImages.Delete(name, e.Version)}
	}
	return nil
}

// Pending returns a stack's waiting refreshes, and separately those that a rollback, an update
// or a removal has made obsolete.
func Pending(v *state.View, name string) (waiting, obsolete []Ref) {
	for key, e := range state.PendingImages.Below(v, name+"/") {
		ref := Ref{Image: e.Value.Ref, Digest: e.Value.Digest}
		ref.Service, ref.Container, _ = strings.Cut(key[len(name)+1:], "/")
		if isObsolete(v, lookup.Stack(v, name), ref, e.At) {
			obsolete = append(obsolete, ref)
		} else {
			waiting = append(waiting, ref)
		}
	}
	return waiting, obsolete
}

func isObsolete(v *state.View, stack *state.Stack, ref Ref, requested time.Time) bool {
	isRolledBack := stack.Pinned != nil && !requested.After(stack.Outcome.Started)
	return isRolledBack || !keepsImage(v, stack, ref)
}

// keepsImage reports whether a container uses an image, and would inherit its digest in the applied
// release.
func keepsImage(v *state.View, stack *state.Stack, ref Ref) bool {
	if stack.Applied == nil || stack.Removing {
		return false
	}
	svc, _ := v.Services.Get(state.ServiceKey(stack.Name, ref.Service))
	want := lookup.Release(v, stack.Applied).Services[ref.Service]
	if want == svc.Value.Bad || want == "" {
		want = svc.Value.Target
	}
	old := v.ServiceSpec(svc.Value.Target)
	next := v.ServiceSpec(want)
	usesImage := func(c *manifest.Container) bool { return c != nil && c.Image == ref.Image }
	c := next.Container(ref.Container)
	if !usesImage(c) || !usesImage(old.Container(ref.Container)) {
		return false
	}
	return !FollowsTag(c) || manifest.EffectOf(old, next) != manifest.Replace
}

// OpenUpdateGate returns the changes that start the update and the refreshes that a snapshot covers.
// Commit them together with the release of the snapshot's holds, so that services restart only once.
func OpenUpdateGate(v *state.View, stack string, gate state.UpdateGate, now time.Time) state.Item {
	covered, _ := Pending(v, stack)
	covered = slices.DeleteFunc(covered, func(ref Ref) bool { return !slices.Contains(gate.Digests, ref.Digest) })
	items, _ := applyRefresh(v, stack, covered, now, false)
	return append(slices.Concat(items...), state.UpdateGates.Set(stack, gate))
}

// ResolvePending cancels obsolete refreshes, and starts those that no longer need a snapshot.
func ResolvePending(v *state.View, now time.Time) (items []state.Item) {
	stacks := map[string]bool{}
	for name := range state.PendingImages.All(v) {
		stacks[lookup.StackName(name)] = true
	}
	for _, stack := range state.Keys(stacks) {
		waiting, obsolete := Pending(v, stack)
		for _, ref := range obsolete {
			items = append(items, deletePendingImage(v, stack, ref))
		}
		if !delaysRefresh(v, stack) {
			started, _ := applyRefresh(v, stack, waiting, now, false)
			items = append(items, started...)
		}
	}
	return items
}

// delaysRefresh reports whether new digests in a stack must wait for a snapshot.
func delaysRefresh(v *state.View, stack string) bool {
	return deployment.HasProtectedData(v, lookup.Stack(v, stack))
}

// HasPending reports whether a refresh of a service is waiting.
func HasPending(v *state.View, stack, service string) bool {
	if v.Records.Len() == 0 { // called for every service, so avoid building a key
		return false
	}
	for range state.PendingImages.Below(v, state.ServiceKey(stack, service)+"/") {
		return true
	}
	return false
}
