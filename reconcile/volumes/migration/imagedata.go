package migration

import (
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps an old task running if the new image expects its data at another path. That is known only after the
// pull, so it cannot hold the revision. Data on a VOLUME is exclusive, so the new task is prepared but not started.

// FindMovedImageData returns a prepared task that would not find the data of its predecessor, and why.
func FindMovedImageData(v *state.View, stack *state.Stack, key string, svc *state.Service) (rollout.Task, string) {
	_, isPreview := state.ParentSource(stack.Source)
	if isPreview || svc.Step == state.StepRollback {
		return rollout.Task{}, ""
	}
	if v.ServiceSpec(svc.Target).Job() { // no old task keeps serving from that data
		return rollout.Task{}, ""
	}
	tasks := deployment.TasksOf(v, key)
	for _, next := range tasks {
		if next.Spec != svc.Target || next.Desired != state.DesiredReady || next.Report.Phase != state.PhaseCreated {
			continue
		}
		isApproved := func(t rollout.Task) bool { return t.MayStartEmpty && t.Spec == next.Spec && t.Restart == next.Restart }
		for i := range tasks {
			old := &tasks[i]
			if old.Slot != next.Slot || old.Desired != state.DesiredRun || old.Done.IsZero() {
				continue
			}
			problem := compareImageVolumes(v, old, &next)
			if problem != "" && !slices.ContainsFunc(tasks, isApproved) && !returnsToImage(v, stack, old, &next) {
				return next, problem
			}
		}
	}
	return rollout.Task{}, ""
}

// returnsToImage reports whether an update goes back to an image that was deployed before, and so to its data.
func returnsToImage(v *state.View, stack *state.Stack, old, next *rollout.Task) bool {
	image := v.ServiceSpec(next.Spec).Main().Reference()
	return image != v.ServiceSpec(old.Spec).Main().Reference() && slices.ContainsFunc(stack.History, func(o state.Outcome) bool {
		spec := v.Specs.Ref(lookup.ReleaseByHash(v, o.Release).Services[next.Service])
		return o.Kind == state.Deployed && spec != nil && spec.Value.Service.Main().Reference() == image
	})
}

// compareImageVolumes describes the first data on a VOLUME of the old task that the next one would not use.
func compareImageVolumes(v *state.View, old, next *rollout.Task) string {
	for _, name := range state.Keys(old.Report.Volumes) {
		was, now := v.ServiceSpec(old.Spec).Container(name), v.ServiceSpec(next.Spec).Container(name)
		// A task that reuses a pinned image reports its volumes only once its container exists.
		isSameImage := old.Report.Images[name] != "" && old.Report.Images[name] == next.Report.Images[name]
		if was == nil || now == nil || isSameImage {
			continue
		}
		before, after := old.Report.Volumes[name], next.Report.Volumes[name]
		added := slices.IndexFunc(after, func(target string) bool {
			return !slices.Contains(before, target) && data.MountAt(now, target) == nil
		})
		for _, target := range before {
			had, has := data.MountAt(was, target), data.MountAt(now, target)
			switch {
			case slices.Contains(after, target):
			case had == nil && has == nil:
				return fmt.Sprintf("no longer declares %s as VOLUME, where its data is: add `- %[1]s` under the service's "+
					"volumes, and configure the program to use that path", target)
			case had != nil && has != nil && added >= 0 && !has.ReadOnly && has.Kind != manifest.MountTmpfs:
				return fmt.Sprintf("declares %s as VOLUME instead of %s, where its data is: configure the program to use "+
					"the old path, and add `- %[1]s` under the service's volumes", after[added], target)
			}
		}
	}
	return ""
}
