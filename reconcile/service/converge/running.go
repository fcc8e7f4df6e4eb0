package converge

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/compat/sentence"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/imagecheck"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// checkError returns the last error of a check, which is named as in [Memory.NeverPassed]. An error that
// starts with [sentence.NeverPassed] has the same effect as that mark.
func (m *Memory) checkError(name string) (why string, neverPassed bool) {
	why = m.Why
	if name != "" {
		why = m.BesideWhy[name]
	}
	why, neverPassed = sentence.CutNeverPassed(why)
	return why, neverPassed || m.NeverPassed[name]
}

// checkDetail returns the end of a message about a failing health check.
func (m *Memory) checkDetail() string {
	switch why, neverPassed := m.checkError(""); {
	case why == "":
		return ""
	case neverPassed:
		return ": " + sentence.NeverPassed + why
	}
	return ": " + m.Why
}

const neverPassedAdvice = "fix the check, or raise start_period and progressDeadline"

var staleReason = state.Reason{ID: catalog.TemplateChanged, Message: "was stopped because the output of a template changed"}

// planRunning handles an attempt whose containers are all running.
func (p *taskPlanner) planRunning(rep state.Report) state.Report {
	rep.Phase, rep.Health = state.PhaseRunning, p.attemptHealth()
	if rep.Health == state.HealthUnknown {
		rep.Health = state.HealthStarting
	}
	if rep.Health == state.HealthStarting && p.mem.Why != "" {
		rep.Reason = plan.Reasonf(catalog.TaskStarting, "is still starting: %s", p.mem.Why)
		if cause, never := p.mem.checkError(""); never {
			rep.Reason = rep.Reason.Restate("has never passed its health check: %s", cause).Advise("%s", p.adviseOnNeverPassed())
			if rep.Ended.ID == catalog.TaskUnhealthy { // an earlier attempt may have passed it for a long time
				rep.Reason = rep.Reason.Restate("has not passed its health check since it was restarted: %s", cause)
			}
			rep.Reason.Cause.Code = state.CauseNeverPassed
		}
	}
	hasReadiness := slices.ContainsFunc(p.a.Spec.Containers, func(c manifest.Container) bool { return c.Readiness != nil })
	if rep.Health == state.HealthHealthy && hasReadiness && p.mem.Takes != state.HealthHealthy {
		rep.Health = state.HealthStarting
		if p.mem.Takes == state.HealthUnhealthy { // it was ready before
			rep.Health = state.HealthUnready
		}
		if p.mem.TakeWhy != "" {
			rep.Reason = state.Reason{ID: catalog.TaskUnready, Message: "fails its readiness probe: " + p.mem.TakeWhy}
		}
	}
	if name := p.awaitedCheck(rep.Attempt); name != "" && rep.Health == state.HealthHealthy {
		rep.Health, rep.Reason = state.HealthStarting, plan.Reasonf(catalog.TaskStarting, "is waiting for the health check of %s", name)
	}
	if rep.Health == state.HealthHealthy && p.hasPhase(Paused) {
		rep.Health = state.HealthUnready
		rep.Reason = plan.Reasonf(catalog.DriftPaused, "is not ready: its container was paused outside gitopsd")
	}
	p.reportCrashLoop(&rep)
	drift, specChanged := p.findDrift()
	if specChanged && p.mem.Trouble == nil { // a committed change is not drift
		drift = slices.DeleteFunc(drift, func(d state.Drift) bool { return d.Kind == DriftLimits })
	}
	rep.Drift = drift
	isMainDown := p.findApart(p.a.Spec.Main().Name) != nil // its last result is outdated
	if rep.Health == state.HealthUnhealthy && !isMainDown && p.planUnhealthy(&rep) {
		return rep
	}
	switch {
	case p.isRestartDue(&rep):
		rep.Health, rep.Reason = state.HealthUnready, staleReason
		p.stopRemaining()
		return rep
	case specChanged && !p.hasPhase(Paused):
		if !p.isBackingOff() {
			p.applyLimits()
		}
	case len(rep.Drift) > 0 && !p.a.Report && !p.isBackingOff():
		p.correctDrift(&rep)
	}
	p.planJoined(&rep)
	p.announceRestart(&rep)
	return rep
}

// attemptHealth returns the result of the checks that can end the attempt: that of the main container, or in a Job's
// pod those of all containers that still run.
func (p *taskPlanner) attemptHealth() state.Health {
	isUnhealthy := func(c Container) bool { return p.health(c.Name) == state.HealthUnhealthy }
	switch {
	case !p.a.Spec.IsPod() || !p.a.Spec.Job():
	case slices.ContainsFunc(p.cur, isUnhealthy):
		return state.HealthUnhealthy
	case p.container(p.a.Spec.Main().Name) == nil:
		return state.HealthHealthy
	}
	return p.mem.Health
}

// RestartsUnhealthy reports whether a task of the service is stopped when it fails its health check, and restarted if
// its policy allows that. A liveness probe stops even a pod that is never restarted.
func RestartsUnhealthy(spec *manifest.Service) bool {
	return (spec.Restart.Condition != manifest.RestartNever || spec.IsPod()) && !spec.KeepUnhealthy
}

// RestartsUnhealthy is like the function, but also leaves a task running that only fails the check of its image.
func (a *Assignment) RestartsUnhealthy() bool {
	return RestartsUnhealthy(&a.Spec) && !a.inheritsCheck()
}

func (a *Assignment) inheritsCheck() bool {
	return a.IsWorker || a.SparesUnhealthy && imagecheck.IsInherited(&a.Spec)
}

// IsWorker reports whether the health check of a task's image is taken to be meant for another command.
func IsWorker(v *state.View, t *state.Task) bool {
	return imagecheck.IsWorker(v, lookup.Service(v, t.Key()), t)
}

func (p *taskPlanner) adviseOnNeverPassed() string {
	if p.a.inheritsCheck() {
		return imagecheck.AdviseDisabling
	}
	return neverPassedAdvice
}

// planUnhealthy handles an attempt that fails its health check and reports whether it is being
// stopped.
func (p *taskPlanner) planUnhealthy(rep *state.Report) bool {
	if RestartsUnhealthy(&p.a.Spec) && p.a.MayMigrate != nil && p.a.MayMigrate() {
		rep.Reason = plan.Reasonf(catalog.TaskStarting, "is left running, because it may be migrating data; it fails its health check%s",
			p.mem.checkDetail())
		rep.Reason.Cause.Code = state.CauseNeverPassed
		return false
	}
	rep.Reason = plan.Reasonf(catalog.TaskUnhealthy, "fails its health check")
	rep.Reason.Message += p.mem.checkDetail()
	if p.a.inheritsCheck() && p.mem.Health == state.HealthUnhealthy {
		rep.Reason = rep.Reason.Advise("%s", imagecheck.AdviseDisabling)
		if RestartsUnhealthy(&p.a.Spec) && !p.a.IsWorker {
			rep.Reason = rep.Reason.Advise("%s", imagecheck.AdviseRestarting)
		}
	}
	// A paused container cannot pass a check. It is handled as drift instead.
	if !p.a.RestartsUnhealthy() || p.hasPhase(Paused) || p.isBackingOff() {
		return false
	}
	if main := p.container(p.a.Spec.Main().Name); p.isUp() && main != nil && RestartsAlone(&p.a.Spec, main.Name) {
		rep.Health = p.healthWhileDown(rep.Attempt)
		p.renewUnhealthy(rep, main)
		return true
	}
	p.emit(Kill, Action{Attempt: p.cur[0].Attempt, Containers: ids(p.cur)})
	return true
}

// isBackingOff reports whether the last action on the task failed too recently to be retried.
func (p *taskPlanner) isBackingOff() bool {
	return p.out.awaitsRetry(p.a.ID, p.mem.Trouble, p.in.Now)
}

// correctDrift corrects one kind of drift per call.
func (p *taskPlanner) correctDrift(rep *state.Report) {
	c := p.cur[0]
	switch rep.Drift[0].Kind {
	case DriftPaused:
		p.emit(Resume, Action{Containers: ids(p.cur)})
	case DriftLimits:
		p.applyLimits()
	case DriftImage:
		rep.Ended = plan.Reasonf(catalog.DriftImage, "was running the wrong image")
		p.planCreate(state.Report{}, c.Attempt+1, 0, c.Failures)
	}
}

func (p *taskPlanner) applyLimits() {
	p.emit(Limit, Action{Attempt: p.cur[0].Attempt, Containers: ids(p.cur)})
}
