package data

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Exclusion describes which old tasks must be gone before a new task starts, and why.
type Exclusion struct {
	Scope rollout.Exclusion
	Mount Mount
}

// Add widens the exclusion to cover the exclusive data that an old task shares with the target.
func (e *Exclusion) Add(old, next []Mount, target *manifest.Service) {
	for _, m := range next {
		conflicts := func(o Mount) bool { return m.Overlaps(o) && (m.isExclusive() || o.isExclusive()) }
		if !slices.ContainsFunc(old, conflicts) {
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

// Cause says what makes the data exclusive.
func (e *Exclusion) Cause() string {
	if e.Mount.anonymous && !e.Mount.declared {
		return e.Mount.Target + " is an anonymous volume"
	}
	return "the image declares " + e.Mount.Target + " as VOLUME"
}

// ExclusionOf finds the exclusive data that the existing tasks of a service share with its target.
// Until the new image has been pulled, it is assumed to declare the same paths as the old one.
func ExclusionOf(
	specOf func(hash string) *manifest.Service, stack *manifest.Stack, target *manifest.Service, slots []rollout.Slot,
) Exclusion {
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
		if old := specOf(hash); old != nil && len(next) > 0 {
			out.Add(Mounts(stack, old, volumes), next, target)
		}
	}
	return out
}
