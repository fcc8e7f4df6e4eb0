package data

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Exclusion describes which old tasks must be gone before a new task starts, and why.
type Exclusion struct {
	Scope rollout.Exclusion
	Mount Mount
}

// Add widens the exclusion to cover the exclusive data that an old task shares with the target.
func (e *Exclusion) Add(v *state.View, old, next []Mount, target *manifest.Service) {
	for _, m := range next {
		conflicts := func(o Mount) bool { return m.Overlaps(o) && (m.isExclusive() || o.isExclusive()) }
		if !slices.ContainsFunc(old, conflicts) {
			if e.Scope == rollout.ExcludeNone && slices.ContainsFunc(old, m.Overlaps) && m.hasSoleWriter(v, target) {
				*e = Exclusion{rollout.ExcludeSlot, m}
			}
			continue
		}
		scope := rollout.ExcludeService
		onePerNode := target.IsGlobal() && !m.Remote
		if m.anonymous || onePerNode || target.Stateful || target.Job() {
			scope = rollout.ExcludeSlot
		}
		if scope > e.Scope {
			*e = Exclusion{scope, m}
		}
	}
}

// hasSoleWriter reports whether a mount is local data that a single replica would share only because it starts first.
func (m Mount) hasSoleWriter(v *state.View, target *manifest.Service) bool {
	startsFirst := (target.Update.StartFirst || target.Rollback.StartFirst) && len(target.Canary) == 0 && target.BlueGreen == nil
	return startsFirst && HasOneReplica(target) && !m.Remote && m.isStored(v) && !IsSystem(m.ID) && !IsPlainProxy(target)
}

// Cause says what makes the data exclusive.
func (e *Exclusion) Cause() string {
	if e.Mount.anonymous && !e.Mount.declared {
		return e.Mount.Target + " is an anonymous volume"
	}
	if !e.Mount.declared {
		return e.Mount.Target + " is the data of a single replica"
	}
	return "the image declares " + e.Mount.Target + " as VOLUME"
}

// ExclusionOf finds the exclusive data that the existing tasks of a service share with its target.
// Until the new image has been pulled, it is assumed to declare the same paths as the old one.
func ExclusionOf(v *state.View, stack *manifest.Stack, target *manifest.Service, slots []rollout.Slot) Exclusion {
	var out Exclusion
	if target.ShareData {
		return out
	}
	var volumes map[string][]string
	specs := make([]string, 0, 2)
	for _, slot := range slots {
		for i := range slot.Tasks {
			t := &slot.Tasks[i]
			volumes = MergeVolumes(volumes, t.Report.Volumes)
			if !slices.Contains(specs, t.Spec) {
				specs = append(specs, t.Spec)
			}
			if t.AwaitsData() { // the only evidence if a report lacks the volumes
				out.Scope = rollout.ExcludeSlot
			}
		}
	}
	next := Mounts(stack, target, volumes)
	for _, hash := range specs {
		if old := v.FindSpec(hash); old != nil && len(next) > 0 {
			out.Add(v, Mounts(stack, old, volumes), next, target)
		}
	}
	return out
}

// UnfencedMount returns the path at which a single replica writes to shared storage, unless it has declared what happens
// when its node is lost. It may still be writing then, so it is not replaced.
func UnfencedMount(stack *manifest.Stack, spec *manifest.Service) string {
	if !HasOneReplica(spec) || spec.Exclusive || spec.ShareData || spec.Disconnect != manifest.KeepReplacement {
		return ""
	}
	for _, m := range Mounts(stack, spec, nil) {
		if m.Remote {
			return m.Target
		}
	}
	return ""
}

// UnfencedMountOfTask is [UnfencedMount] for a task that may run and has no replacement.
func UnfencedMountOfTask(v *state.View, t *state.Task) string {
	if t.Desired == state.DesiredReady && !t.IsAuthorized || t.StopWhy.ID == catalog.TaskNodeGone {
		return ""
	}
	return UnfencedMount(StackOfTask(v, t), v.ServiceSpec(lookup.Service(v, t.Key()).Target))
}
