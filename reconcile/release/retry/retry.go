// Package retry decides which rolled-back changes a later commit tries again, because the fix may be in another service.
// Only a change that kept its images is retried, only once, and only by a commit that adds a service or changes settings.
package retry

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Due returns the services whose rolled-back change the open deployment of a stack has yet to try again.
func Due(v *state.View, s *state.Stack) (names []string) {
	if !deployment.IsOpen(s) || s.Pinned != nil || len(s.History) == 0 {
		return nil
	}
	applied := lookup.Release(v, s.Applied)
	for key, e := range v.Services.Below(s.Name + "/") {
		name := key[len(s.Name)+1:]
		svc := &e.Value
		if svc.Bad == "" || svc.Bad != applied.Services[name] {
			continue
		}
		hasFailedItself := !svc.Along && svc.Reason.ID != catalog.RolloutAborted && svc.BadReason.ID != catalog.RolloutAborted
		hasFailedEarlier := svc.BadRevision != s.Applied.Revision && !svc.Started.After(s.Outcome.Started)
		if hasFailedItself && hasFailedEarlier && !wasRetried(s, name, svc.Bad) && keepsImages(v, s.Name, svc.Target, svc.Bad) {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	previous := v.Releases.Ref(s.History[0].Release)
	if previous == nil || !MayFix(v, &previous.Value, &applied.Stack, lookup.Specs(v, applied)) {
		return nil
	}
	return names
}

// Begin records the due retries in a stack, and returns the changes of their services.
func Begin(v *state.View, s *state.Stack) (item state.Item) {
	for _, name := range Due(v, s) {
		key := state.ServiceKey(s.Name, name)
		e, _ := v.Services.Get(key)
		entry := state.Undone{Service: name, Spec: e.Value.Bad, By: s.Outcome.Started, IsRetried: true}
		s.Undone = slices.Clone(s.Undone)
		if at := indexOf(s, name, entry.Spec); at >= 0 {
			s.Undone[at].IsRetried = true
		} else { // no deployment has reported the failure, so this one does if it recurs
			s.Undone = append(s.Undone, entry)
		}
		rollout.Retry(&e.Value)
		item = append(item, state.Put(key, e.Version, e.Value))
	}
	return item
}

// IsUnderWay reports whether the retry of a spec has begun, and has neither failed nor succeeded.
func IsUnderWay(s *state.Stack, name, spec string, svc *state.Service) bool {
	return svc.Bad != spec && svc.Stable != spec && wasRetried(s, name, spec)
}

func wasRetried(s *state.Stack, name, spec string) bool {
	at := indexOf(s, name, spec)
	return at >= 0 && s.Undone[at].IsRetried
}

func indexOf(s *state.Stack, name, spec string) int {
	return slices.IndexFunc(s.Undone, func(u state.Undone) bool { return u.Service == name && u.Spec == spec })
}

// AwaitedProxy returns the stack of the proxy whose next settings retry the wanted release of a stack, or "".
func AwaitedProxy(v *state.View, s *state.Stack) string {
	last, _ := deployment.Latest(s)
	if last.Kind != state.RolledBack || last.IsRetry || last.Reason.Cause.Proxy == "" {
		return ""
	}
	failed := lookup.ReleaseByHash(v, last.Release)
	for _, name := range failed.Names() {
		if !keepsImages(v, s.Name, lookup.Service(v, state.ServiceKey(s.Name, name)).Target, failed.Services[name]) {
			return ""
		}
	}
	return lookup.StackName(last.Reason.Cause.Proxy)
}

// keepsImages reports whether the containers that two specs share have the same images. Data goes back only after a new
// image, so such a change was not undone with data either.
func keepsImages(v *state.View, stack, from, to string) bool {
	return !slices.ContainsFunc(v.ServiceSpec(to).Containers, func(c manifest.Container) bool {
		old := v.ServiceSpec(from).Container(c.Name)
		if old == nil {
			return false
		}
		digest := images.PinOf(v, stack, to, c.Name)
		hasMoved := images.FollowsTag(&c) && digest != "" && digest != images.PinOf(v, stack, from, c.Name)
		return hasMoved || !images.IsSameImage(v, stack, old, &c)
	})
}

// MayFix reports whether the next version of a stack adds a service, or changes more than images and replica counts.
// A count that rises from zero is like an added service.
func MayFix(v *state.View, previous *state.Release, next *manifest.Stack, specs []*manifest.Service) bool {
	isSetting := func(c manifest.Change) bool {
		isCount := c.Path == "replicas" || strings.HasPrefix(c.Path, "autoscale")
		isImage := strings.HasSuffix(c.Path, "].image") || strings.Contains(c.Path, "].builds") ||
			deployment.KindOf(c) == deployment.NewDigests
		return !isCount && !isImage && c.Path != "release"
	}
	isReconfigured := func(spec *manifest.Service) bool {
		old := v.FindSpec(previous.Services[spec.Name])
		if old == nil || leastReplicas(old) == 0 && leastReplicas(spec) > 0 {
			return true
		}
		_, fields := manifest.Compare(old, spec)
		return slices.ContainsFunc(fields, isSetting)
	}
	hasOtherNetworks := manifest.Hash(previous.Stack.Networks) != manifest.Hash(next.Networks)
	hasOtherRules := manifest.Hash(previous.Stack.AccessRules) != manifest.Hash(next.AccessRules)
	return hasOtherNetworks || hasOtherRules || slices.ContainsFunc(specs, isReconfigured)
}

func leastReplicas(spec *manifest.Service) int {
	if spec.Autoscale != nil {
		return spec.Autoscale.Min
	}
	return spec.Replicas
}
