package decide

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/accept/probation"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file lets the answers of sites decide about new tasks and deployments.

// awaitsBaseline reports whether a deployment must change nothing yet, because its sites are being requested.
func (s *stackRun) awaitsBaseline() bool {
	until := answers.AwaitedBaseline(&s.sites, &s.entry, s.now.Log)
	s.plan.WakeAt(s.name, until)
	return !until.IsZero()
}

// trackWorkingSites updates the set of sites by which the deployment is evaluated.
func (s *stackRun) trackWorkingSites() {
	s.next.Sites = answers.WorkingSites(&s.sites, &s.next, s.now.Log)
}

// checkAnswers returns what clients get from the ports of the stack, and from the sites on its networks.
func (s *stackRun) checkAnswers(isPruning bool) (r answers.Result) {
	kind := s.next.Outcome.Kind
	isUndecided := kind == "" || kind == state.Stalled
	settled := s.next.Settled
	s.next.Settled = time.Time{}
	s.next.Down = state.Reason{}
	switch {
	case !isUndecided || !s.hasSites() || s.changesOnlyUnusedSecrets():
	case isPruning || s.portAnswer.IsPending || !s.haveRolloutsEnded():
		r.IsPending = true
		r.HasBroken = true
	default:
		s.next.Settled = cmp.Or(settled, s.now.Log)
		r = s.checkSites()
		s.plan.WakeAt(s.name, r.Wake)
	}
	r.Add(s.portAnswer)
	return r
}

func (s *stackRun) checkSites() answers.Result {
	return answers.CheckSites(&s.sites, &s.next, s.now.Log, func(stack string, client *manifest.Service) []string {
		return migration.DatabasesOf(s.v, stack, client)
	})
}

// changesOnlyUnusedSecrets reports whether a deployed stack gets new values of secrets that no service of it reads.
func (s *stackRun) changesOnlyUnusedSecrets() bool {
	st := &s.next
	wasDeployed := st.Stable != nil && len(st.History) > 0 && st.History[0].Kind == state.Deployed
	isForSecret := st.Outcome.Trigger.Kind == state.TriggerSecret
	return isForSecret && wasDeployed && maps.Equal(lookup.Release(s.v, st.Stable).Services, s.release.Services)
}

func (s *stackRun) hasSites() bool {
	return s.dry == nil && len(s.sites.SitesOf(s.name)) > 0
}

func (s *stackRun) haveRolloutsEnded() bool {
	r := s.withRotations(s.collectResults())
	return !r.pending && (r.stalled == nil || s.leavesResultToSites(r.stalled))
}

// leavesResultToSites reports whether the rest of a stack may have broken a site, although one service has stalled: a
// new one, or the hook after the deployment.
func (s *stackRun) leavesResultToSites(stalled *state.Service) bool {
	isAdded := s.next.Stable != nil && stalled.Stable == "" && deployment.HasFailed(stalled)
	return isAdded && !s.v.ServiceSpec(stalled.Target).Job() || s.isPostHook(stalled.Reason.Cause.Service)
}

// watchRemoval keeps the record and the volumes of a stack without services while the sites on its networks may still
// need it, and reports whether it does. isLast is set if this plan deletes its last services.
func (s *stackRun) watchRemoval(isLast bool) bool {
	isOfOther := func(site *state.Site) bool { return site.Stack != s.name }
	if !s.hasSites() || !slices.ContainsFunc(s.sites.SitesOf(s.name), isOfOther) {
		return false
	}
	if isLast || s.next.Settled.IsZero() {
		s.next.Pruned = s.entry.At // when the removal was stored
		s.next.Settled = s.now.Log
		return true
	}
	settled := s.next.Settled
	end := settled.Add(answers.AnswerWatch) // the errors may be intended
	r := s.checkSites()
	if !s.now.Log.Before(end) || !r.IsPending && r.Failure.ID == "" {
		return false
	}
	s.plan.WakeAt(s.name, cmp.Or(r.Wake, end))
	if r.Failure.ID != "" && !deployment.IsRemovalWatched(&s.next) {
		src, _ := s.v.Sources.Get(s.next.Source)
		removal := state.Applied{Revision: src.Value.Accepted, Release: s.next.Applied.Release}
		deployment.Begin(&s.next, removal, state.Trigger{}, s.next.Pruned)
		s.next.Settled = settled
		why := r.Failure.Restate("since this stack was removed, %s", r.Failure.Message)
		s.finish(deployment.Result{Kind: state.Stalled, Why: why.Advise("revert the removal in Git, or correct what still calls it")})
	}
	return true
}

// updateExemptions decides which failures of checks, ports and sites do not count against the service's tasks.
func (s *serviceRun) updateExemptions(svc *state.Service) {
	svc.WaivedCheck = answers.WaivedCheck(s.v, s.key, svc)
	svc.HasServed = answers.HasServed(s.v, s.key, svc)
	svc.AcceptedPorts = answers.StillAccepted(s.v, s.key, svc)
	if svc.Step == state.StepUpdating && s.hasSites() {
		target := s.v.ServiceSpec(svc.Target)
		stable := change.StableSpec(s.v, &s.next, s.service)
		svc.MayMigrate = migration.MigratedSince(s.v, s.key, stable) != "" || len(migration.DatabasesOf(s.v, s.name, target)) > 0
	}
}

// admitTasks gives traffic to the withheld tasks that have answered.
func (s *serviceRun) admitTasks(svc *state.Service) {
	s.updateExemptions(svc)
	svc.AwaitsCaller = false
	if len(svc.Withheld) == 0 {
		return
	}
	before := svc.Withheld
	svc.Withheld = nil
	for _, e := range s.v.TasksOf(s.key) {
		isWithheld := slices.Contains(before, e.Value.Gen) && e.Value.Desired != state.DesiredStop
		if isWithheld && !answers.HasPassed(&s.sites, &e.Value, s.trialsOf(&e.Value)) {
			svc.Withheld = append(svc.Withheld, e.Value.Gen)
			isSuccessor := svc.Stable == "" // the service that it replaces may still serve
			svc.AwaitsCaller = svc.AwaitsCaller || !isSuccessor && s.mayAwaitCaller(&e.Value)
		}
	}
	slices.Sort(svc.Withheld)
}

// mayAwaitCaller reports whether a task has listened for a while without being ready.
func (s *serviceRun) mayAwaitCaller(t *state.Task) bool {
	for _, trial := range s.trialsOf(t) {
		isWaiting := slices.Contains([]state.SiteAnswer{"502", "503", "504", state.AnswerTimeout}, trial.Answer)
		if !isWaiting || trial.FailingSince.IsZero() {
			continue
		}
		due := trial.FailingSince.Add(probation.CallerDelay)
		if !s.now.Log.Before(due) {
			return true
		}
		s.plan.WakeAt(s.name, due)
	}
	return false
}

// withholdTasks keeps traffic from the tasks that this plan has created after a generation, if they must answer first.
func (s *serviceRun) withholdTasks(svc *state.Service, target *manifest.Service, after int) {
	isUpdate := svc.Step == state.StepUpdating && svc.Bad == "" && !s.next.IsRollback() && deployment.IsOpen(&s.next)
	if svc.Gen == after || !isUpdate || s.isKept || !s.hasSites() || len(s.sites.Trials(&s.next, target, "")) == 0 {
		return
	}
	for gen := after + 1; gen <= svc.Gen; gen++ {
		if !slices.Contains(s.unchangedGens, gen) {
			svc.Withheld = append(slices.Clip(svc.Withheld), gen)
		}
	}
}

func (s *stackRun) trialsOf(t *state.Task) []state.Site {
	return s.sites.Trials(&s.next, s.v.ServiceSpec(t.Spec), t.ID)
}

// hasFailedOnNewDependency reports whether a service was rolled back for its answers, while one that it depends on is
// still new. Either may be the cause, and a second round of checks would double the outage. A value that a user
// has set for that one is no cause, if the service has failed with another change.
func (s *stackRun) hasFailedOnNewDependency() bool {
	hasOnlyStoredValues := func(from, to string) bool {
		old := s.v.ServiceSpec(from)
		next := s.v.ServiceSpec(to)
		isFromGit := func(value deployment.NewValue) bool { return !value.IsStored }
		return deployment.ChangeOf(old, next) == deployment.NewValues &&
			!slices.ContainsFunc(deployment.NewValuesOf(s.v, &s.next, old, next), isFromGit)
	}
	return deployment.IsOpen(&s.next) && slices.ContainsFunc(s.names, func(name string) bool {
		svc := s.plannedService(name)
		isNew := func(d manifest.Dependency) bool {
			if !slices.Contains(deployment.StillNew(s.v, &s.next), d.Service) {
				return false
			}
			isRotated := hasOnlyStoredValues(change.StableSpec(s.v, &s.next, d.Service), s.release.Services[d.Service])
			return !isRotated || hasOnlyStoredValues(svc.Target, svc.Bad)
		}
		hasFailedCheck := s.hasJustFailed(name) && svc.BadReason.Cause.Site != ""
		return hasFailedCheck && slices.ContainsFunc(s.v.ServiceSpec(svc.Bad).DependsOn, isNew)
	})
}

// databasesOfWorkingImage names the databases of a service that has a new image and is not seen to fail, or returns "".
// Its old image may be unable to read them, so going back could cause an outage instead of ending one.
func (s *stackRun) databasesOfWorkingImage(svc *state.Service, old, spec *manifest.Service) string {
	failsItself := func(site state.Site) bool {
		return site.Service == spec.Name && site.Proxy == "" && site.Grade == state.SiteFailing
	}
	isSameImage := images.IsSameImage(s.v, s.name, old.Main(), spec.Main())
	if isSameImage || deployment.HasFailed(svc) || slices.ContainsFunc(sites.Of(s.v, s.name), failsItself) {
		return ""
	}
	return strings.Join(migration.MigratableDatabases(s.v, s.name, spec), ", ")
}
