package migration

import (
	"cmp"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file records whether old images work on data that newer ones have used. Until they are seen to, the checkpoint
// from before the newer ones stays the one to return to.

const (
	// provingTime is how long a failure can revoke a proof. A later one has a cause of its own.
	provingTime = 10 * time.Minute
	// quietProvingTime is how long a program must run that has no site and no open port. A task without a health
	// check is healthy from its start, so that says nothing.
	quietProvingTime = time.Minute
)

// usedSince returns when newer images last began to use the data of each service that has its old ones again, or
// still. It considers the deployments that began before a time.
func usedSince(v *state.View, stack *state.Stack, before time.Time) map[string]time.Time {
	since, newest, isDecided := map[string]time.Time{}, map[string]time.Time{}, map[string]bool{}
	for _, c := range state.CopiesOf(v, stack.Name) {
		volume := data.CopyKey(c.Volume)
		if c.Kind != state.CopyCheckpoint || !c.Created.Before(before) || isDecided[volume] {
			continue
		}
		newest[volume], isDecided[volume] = cmp.Or(newest[volume], c.Created), !c.IsInterim
		hasMovedOn := func(name string) bool {
			deployed := imagesOf(deployedSpec(v, stack, name))
			return deployed != "" && deployed != c.Images[name]
		}
		if c.IsInterim || !c.IsUsable() || c.IsRestored || slices.ContainsFunc(state.Keys(c.Images), hasMovedOn) {
			continue
		}
		for _, name := range state.Keys(c.Images) {
			if spec := deployedSpec(v, stack, name); len(spec.Containers) > 0 && !spec.Job() {
				since[name] = plan.Later(since[name], newest[volume])
			}
		}
	}
	return since
}

// deployedSpec returns the spec with which a service last worked. A job keeps the one that it has run.
func deployedSpec(v *state.View, stack *state.Stack, name string) *manifest.Service {
	spec := v.ServiceSpec(lookup.Service(v, state.ServiceKey(stack.Name, name)).Stable)
	if spec.Job() {
		return v.ServiceSpec(change.StableSpec(v, stack, name))
	}
	return spec
}

// IsUnproven reports whether one of some services has yet to be seen working on its data as the current deployment
// found it.
func IsUnproven(v *state.View, stack *state.Stack, services []string) bool {
	since := usedSince(v, stack, stack.Outcome.Started)
	return slices.ContainsFunc(services, func(name string) bool { return stack.Proven[name].Before(since[name]) })
}

// Prove returns the next value of [state.Stack.Proven] between deployments, and when to call it again.
func Prove(v *state.View, stack *state.Stack, now time.Time) (proven map[string]time.Time, wake time.Time) {
	since := usedSince(v, stack, now)
	for _, name := range state.Keys(since) {
		at := stack.Proven[name]
		worksFrom, isFailing := observe(v, stack, name)
		switch isProven := !at.Before(since[name]); {
		case isProven && (!isFailing || now.Sub(at) > provingTime):
		case isFailing || worksFrom.IsZero():
			continue
		case now.Before(worksFrom):
			wake = plan.Earlier(wake, worksFrom)
			continue
		default:
			at = now
		}
		if proven == nil {
			proven = map[string]time.Time{}
		}
		proven[name] = at
	}
	return proven, wake
}

// observe returns from when the stable version of a service counts as working, or zero, and whether it fails.
func observe(v *state.View, stack *state.Stack, name string) (worksFrom time.Time, isFailing bool) {
	key := state.ServiceKey(stack.Name, name)
	own := slices.DeleteFunc(slices.Clone(sites.Of(v, stack.Name)), func(site state.Site) bool {
		return site.Service != name || site.IsTrial
	})
	if slices.ContainsFunc(own, func(site state.Site) bool { return site.Grade == state.SiteFailing }) {
		return time.Time{}, true
	}
	for _, t := range deployment.TasksOf(v, key) {
		r := &t.Report
		isAnswering := slices.ContainsFunc(own, func(site state.Site) bool {
			return site.Grade == state.SiteWorking && site.Asked.After(t.Made)
		})
		switch {
		case imagesOf(v.ServiceSpec(t.Spec)) != imagesOf(deployedSpec(v, stack, name)) || t.Desired != state.DesiredRun:
		case !r.Ready() || r.Reason.ID == catalog.TaskCrashLoop:
			isFailing = isFailing || rollout.HasCrashed(r) || r.Health == state.HealthUnhealthy
		case isAnswering || r.Sockets != nil && len(r.Sockets.Open) > 0:
			return t.Made, false
		case len(own) == 0:
			return t.Since.Add(quietProvingTime), false
		}
	}
	return time.Time{}, isFailing
}
