package verdict

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file has the concerns of single services.

// serviceConcern returns the most serious concern of a service.
func serviceConcern(stack *status.StackStatus, svc *status.ServiceStatus) (Concern, bool) {
	if c, isStuck := stuckConcern(svc); isStuck {
		return c, true
	}
	if stack.Removing || svc.Reason.ID == catalog.ReasonPrune || svc.Health == status.Suspended {
		return Concern{}, false
	}
	task := failingTask(svc)
	isUnreachable := svc.Down.ID != "" && svc.Down.ID != catalog.PortUnused && !servesUnchecked(svc)
	isPaused := svc.Step == state.StepPaused
	switch {
	case isUnreachable && !(isPaused && isDown(svc, task)): // otherwise the reason of the pause says more
		why := svc.Down
		if isPaused {
			why = svc.Reason
		}
		c := newServiceConcern(svc, SeverityCritical, why)
		c.Title = nameOfFailing(svc) + " is down"
		c.Since = svc.DownSince
		return c, true
	case isRestartingRoutinely(svc):
		return Concern{}, false
	case isUnhealthy(svc), cannotStart(svc, task): // a rollout that cannot start a task is Progressing until its deadline
		return outageConcern(svc, task), true
	}
	return lesserConcern(svc)
}

// nameOfFailing returns the key of a service, or that of the joined service that it is replacing.
func nameOfFailing(svc *status.ServiceStatus) string {
	return state.ServiceKey(svc.Stack, cmp.Or(strings.Join(svc.Renewing, " or "), svc.Name))
}

func newServiceConcern(svc *status.ServiceStatus, severity Severity, why state.Reason) Concern {
	c := newStackConcern(ConcernService, state.ServiceKey(svc.Stack, svc.Name), severity, why)
	c.Task = why.Task(svc.Stack)
	return c
}

// servesUnchecked reports whether a service serves although it fails the health check of its image.
func servesUnchecked(svc *status.ServiceStatus) bool {
	return svc.Down.ID == catalog.TaskUnhealthy
}

// isRestartingRoutinely reports whether a service only lacks tasks that have exited by design, and restart.
func isRestartingRoutinely(svc *status.ServiceStatus) bool {
	restarting := 0
	for i := range svc.Tasks {
		r := &svc.Tasks[i].Report
		isObserved := r.Phase != state.PhaseUnknown && svc.Tasks[i].Desired == state.DesiredRun
		if isObserved && r.Outage.Routine && r.Outage.EndedUnix == 0 {
			restarting++
		}
	}
	return restarting > 0 && svc.Ready+restarting >= svc.Desired && svc.Step == state.StepDone
}

func isUnhealthy(svc *status.ServiceStatus) bool {
	return svc.Health == status.Degraded || svc.Health == status.Missing
}

func isUnknown(task *status.TaskStatus) bool {
	return task != nil && task.Report.Reason.ID == catalog.NodeRuntime
}

func isDown(svc *status.ServiceStatus, task *status.TaskStatus) bool {
	return isUnknown(task) || svc.Ready == 0 && svc.Desired > 0 && !IsJob(svc) && !svc.NotStarted
}

func cannotStart(svc *status.ServiceStatus, task *status.TaskStatus) bool {
	return svc.Reason.ID == catalog.TaskUnplaced && svc.Health != status.Healthy ||
		task != nil && (task.Report.Retry || task.Report.Phase == state.PhaseUnknown)
}

// IsJob reports whether the tasks of a service are meant to exit.
func IsJob(s *status.ServiceStatus) bool {
	return s.Mode == manifest.ReplicatedJob || s.Mode == manifest.GlobalJob || s.Schedule != nil
}

// outageConcern is that of a service whose tasks fail or are missing.
func outageConcern(svc *status.ServiceStatus, task *status.TaskStatus) Concern {
	c := newServiceConcern(svc, SeverityWarning, svc.Reason)
	if isDown(svc, task) {
		c.Severity = SeverityCritical
	} else if isUnhealthy(svc) {
		c.Severity = SeverityError
	}
	describeOutage(&c, svc, task)
	c.Title = nameOfFailing(svc) + " " + outageState(svc, task)
	why := svc.Reason
	if task != nil && c.Reason == task.Report.Reason.ID {
		why = task.Report.Reason
	}
	c.isDependent = svc.NotStarted || converge.Gated(why) && why.ID == c.Reason && why.ID != catalog.TaskSuperseded
	c.awaitsStack = c.isDependent && converge.OfStack(why)
	c.blamedTask = why.Task(svc.Stack)
	return c
}

// lesserConcern returns that of a service that runs.
func lesserConcern(svc *status.ServiceStatus) (Concern, bool) {
	c := newServiceConcern(svc, SeverityWarning, svc.Reason)
	switch {
	case svc.Reason.Is(catalog.ClassStep):
		c.Kind = ConcernDeployment
		if c.Reason == catalog.RolloutCanaryFailing {
			c.Severity = SeverityError
		}
	case svc.Drifted > 0:
		c.Kind, c.Action = ConcernDrift, "see `gitopsctl diff "+svc.Stack+"`"
	case svc.Reason.ID == catalog.AutoscaleUnmeasured:
	case svc.Down.ID != "":
		c.Reason = svc.Down.ID
		c.quote(c.Subject+": ", svc.Down)
	case svc.Reason.ID == catalog.TaskCheckIgnored:
		c.Severity = SeverityInfo
	case svc.Reason.ID == catalog.TaskUnhealthy && svc.Health == status.Healthy: // it has recovered
		c.Severity = SeverityInfo
		c.Title = c.Subject + " was restarted"
	default:
		return Concern{}, false
	}
	return c, true
}

// outageState says in a few words how a service fails.
func outageState(svc *status.ServiceStatus, task *status.TaskStatus) string {
	switch {
	case isUnknown(task):
		return "may be down"
	case isDown(svc, task):
		return "is down"
	case svc.NotStarted:
		return "has not started"
	case IsJob(svc):
		return "did not complete"
	case svc.Ready < svc.Desired:
		return "is partly down"
	case task != nil && task.Report.Ended.ID == catalog.TaskOOM && task.Report.Reason.ID == catalog.TaskCrashLoop:
		return "keeps running out of memory"
	case svc.Step == state.StepDone:
		return "is failing"
	}
	return "cannot finish its update"
}

// IsCrash reports whether a concern is about a service whose tasks keep ending or failing their health check.
func (c Concern) IsCrash() bool {
	return c.Kind == ConcernService && c.Severity.AtLeast(SeverityError) && c.is(catalog.ClassCrash)
}

// IsOutage reports whether a concern fails a deployment. A task that exited with code 0 may have been meant to.
func (c Concern) IsOutage() bool {
	return c.Severity == SeverityCritical && c.Reason != catalog.TaskStopped || c.IsCrash()
}

// failingTask returns the task that best explains why a service is not healthy, or nil.
func failingTask(svc *status.ServiceStatus) *status.TaskStatus {
	var found *status.TaskStatus
	for i := range svc.Tasks {
		t := &svc.Tasks[i]
		r := t.Report
		isFailing := r.Reason.ID == catalog.TaskCrashLoop || r.Reason.ID == catalog.TaskReload ||
			!r.Ready() && (r.Reason.ID != "" || r.Failures > 0)
		if !isFailing || t.Earlier || t.Desired == state.DesiredStop || svc.Schedule != nil {
			continue
		}
		if r.Reason.ID == catalog.NodeRuntime {
			return t
		}
		if found == nil || r.Failures > found.Report.Failures {
			found = t
		}
	}
	return found
}

// describeOutage words the concern of a service whose tasks fail or are missing.
func describeOutage(c *Concern, svc *status.ServiceStatus, task *status.TaskStatus) {
	key := c.Subject
	switch {
	case svc.NotStarted:
		c.Reason, c.Message = catalog.StackMissing, "no task is running for "+key+": the stack's rollout is stalled"
		c.Action = "fix the service that it waits for"
		return
	case svc.Health == status.Missing:
		c.Reason = cmp.Or(c.Reason, catalog.StackMissing)
		c.Message = strings.TrimSuffix("no task is running for "+key+": "+svc.Reason.Message, ": ")
		return
	case task != nil && (c.Reason == "" || !IsJob(svc) && isBetterExplained(svc, task.Report)):
		describeTask(c, task)
	case c.Reason == "":
		c.Reason, c.Message = catalog.TaskMissing, key+" is waiting for its tasks to start"
	}
	if svc.Ready > 0 && svc.Ready < svc.Desired {
		c.Message = fmt.Sprintf("%s (%d of %d ready)%s", key, svc.Ready, svc.Desired, strings.TrimPrefix(c.Message, key))
	}
}

// isBetterExplained reports whether a task's report says more than its service's reason. That is not so if the
// service waits for something else, such as a user's decision.
func isBetterExplained(svc *status.ServiceStatus, r state.Report) bool {
	why := svc.Reason
	isAboutTask := why.Is(catalog.ClassRollout) || why.ID == r.Reason.ID || why.ID == r.Ended.ID
	awaitsUser := svc.NeedsDecision || why.Is(catalog.ClassStep)
	return r.Reason.ID == catalog.NodeRuntime || isAboutTask && !awaitsUser
}

// describeTask words a concern after a task's report. The reason of a crashing task is that of its last exit, so that
// it does not change with every start.
func describeTask(c *Concern, t *status.TaskStatus) {
	key, r := c.Subject, t.Report
	why, logs := cmp.Or(r.Reason, r.Ended), "see `gitopsctl logs "+key+"`"
	c.Reason = why.ID
	c.Task = t.ID
	c.Since = t.Since
	c.Reported = t.Since
	if o := r.Outage; o.BeganUnix != 0 && (o.EndedUnix == 0 || why.ID == catalog.TaskCrashLoop) {
		c.Since = time.Unix(o.BeganUnix, 0).UTC()
		c.Margin = o.Margin
	}
	c.quote(key+": ", why)
	isBetweenCrashes := why.ID == r.Ended.ID || why.ID == catalog.TaskCrashLoop || why.ID == catalog.TaskStarting
	switch {
	case isBetweenCrashes && r.Failures >= converge.CrashLoopFailures && r.Ended.ID != "" && !t.Over():
		c.Reason, c.Action = r.Ended.ID, logs
		restarts := state.Count(max(1, r.Restarts()), "restart")
		if r.RestartUnix != 0 {
			restarts += "; next attempt at " + time.Unix(r.RestartUnix, 0).UTC().Format("15:04:05 MST")
		}
		switch {
		case why.ID == catalog.TaskCrashLoop:
			c.Message = key + " " + why.Message
		case r.Ended.ID == catalog.TaskExited:
			c.Message = fmt.Sprintf("%s keeps exiting with code %d (%s)", key, r.ExitCode, restarts)
		default:
			c.quote(fmt.Sprintf("%s keeps failing (%s): it ", key, restarts), r.Ended)
		}
	case why.ID == catalog.TaskExited, why.ID == catalog.TaskOOM, why.ID == catalog.TaskUnhealthy,
		why.ID == catalog.TaskUnready, why.ID == catalog.TaskAttempts:
		c.Message, c.Action = key+" "+why.Message, logs
	case why.ID == catalog.TaskStarting:
		c.Message = key + " " + why.Message
	}
	c.Action = cmp.Or(catalog.Lookup(c.Reason).Next(key), c.Action)
}
