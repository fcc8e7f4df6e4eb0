package workflow

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/migration"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the data that a failed update has left, and on which the old version has not worked since.

// provingTime is how long an old version must work after its return. A later failure has a cause of its own.
const provingTime = 10 * time.Minute

// meetsBrokenData reports whether a spec would start on data that the deployed images have failed on ever since an
// earlier update. The checkpoint of that update then stays the one to return to.
func meetsBrokenData(v *state.View, stack *state.Stack, spec *manifest.Service) bool {
	all := state.CopiesOf(v, stack.Name)
	for _, target := range targetsOf(v, stack.Name, spec) {
		at := slices.IndexFunc(all, func(c state.Copy) bool {
			return c.Kind == state.CopyCheckpoint && !c.IsInterim && Key(c.Volume) == Key(target.Volume)
		})
		if at < 0 || !all[at].IsUsable() || all[at].IsRestored || !all[at].Created.Before(stack.Outcome.Started) {
			continue
		}
		earlier := &all[at]
		deployed := lastImages(v, stack.Name, target.Writers)
		hasMovedOn := func(name string) bool { return deployed[name] != "" && deployed[name] != earlier.Images[name] }
		hasFailed := func(name string) bool { return hasFailedSince(v, stack, name, earlier) }
		if names := state.Keys(earlier.Images); !slices.ContainsFunc(names, hasMovedOn) && slices.ContainsFunc(names, hasFailed) {
			return true
		}
	}
	return false
}

// hasFailedSince reports whether the stable version of a service fails, and has not worked since a checkpoint.
func hasFailedSince(v *state.View, stack *state.Stack, service string, c *state.Copy) bool {
	failedAt := failingSince(v, stack, service)
	hasWorked := func(o state.Outcome) bool {
		rel, isWorking := v.Releases.Get(o.WorkingRelease())
		hasReturned := o.Kind == state.RolledBack || isWorking && hasImages(v, &rel.Value, c.Images)
		return hasReturned && !o.Started.Before(c.Created) && failedAt.Sub(o.Ended) > provingTime
	}
	return failedAt.After(c.Created) && !slices.ContainsFunc(stack.History, hasWorked)
}

// failingSince returns the earliest log time at which the stable version of a service is known to have had its current
// failure, or zero if none is observed. The start of a crash loop is not recorded.
func failingSince(v *state.View, stack *state.Stack, service string) (since time.Time) {
	key := state.ServiceKey(stack.Name, service)
	svc, _ := v.Services.Get(key)
	if v.ServiceSpec(svc.Value.Stable).Job() {
		return since
	}
	isAnswering := false
	for _, e := range state.Sites.Below(v, stack.Name+"/") {
		site := &e.Value
		if site.Service != service || site.IsTrial {
			continue
		}
		if site.Grade == state.SiteFailing && site.FailingSince.Before(stack.Outcome.Started) {
			return site.FailingSince
		}
		isAnswering = isAnswering || site.Grade == state.SiteWorking
	}
	if len(stack.History) > 0 && !isAnswering { // this remains if it was stopped, as for a snapshot
		if last := stack.History[0]; last.Kind == state.Stalled && last.Reason.Cause.Service == service {
			since = last.Ended
		}
	}
	for id, e := range v.TasksOf(key) {
		entry, _ := v.Reports.Get(id)
		report := &entry.Value
		switch {
		case e.Value.Spec != svc.Value.Stable || !migration.HasStarted(v, e.Value):
		case report.Ready() && report.Reason.ID != catalog.TaskCrashLoop:
			return time.Time{}
		case since.IsZero() && (rollout.HasCrashed(report) || report.Health == state.HealthUnhealthy):
			since = stack.Outcome.Started
		}
	}
	return since
}
