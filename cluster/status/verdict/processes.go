package verdict

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// This file has the concerns about the processes of a task that its health does not show.

// stuckConcern returns the concern of a service with a process that has survived SIGKILL. Nothing replaces that task
// meanwhile, so this is the cause of whatever else the service waits for.
func stuckConcern(svc *status.ServiceStatus) (Concern, bool) {
	at := slices.IndexFunc(svc.Tasks, func(t status.TaskStatus) bool {
		return t.Report.Reason.Cause.Code == state.CauseSurvivedKill
	})
	if at < 0 {
		return Concern{}, false
	}
	task := &svc.Tasks[at]
	c := newServiceConcern(svc, SeverityError, task.Report.Reason)
	c.Title = c.Subject + " cannot be stopped"
	if isDown(svc, nil) && svc.Health != status.Suspended {
		c.Severity = SeverityCritical
		c.Title = c.Subject + " is down"
	}
	c.quote(task.ID+" on "+task.NodeName+": ", task.Report.Reason)
	c.Task = task.ID
	c.Since = task.Since
	return c, true
}

// taskWarnings returns a concern for each service with a [state.Report.Warning].
func taskWarnings(stack *status.StackStatus) (all []Concern) {
	for i := range stack.Services {
		svc := &stack.Services[i]
		at := slices.IndexFunc(svc.Tasks, func(t status.TaskStatus) bool {
			return t.Report.Warning.ID != "" && t.Report.Running() && t.Desired == state.DesiredRun
		})
		if at < 0 {
			continue
		}
		why := svc.Tasks[at].Report.Warning
		c := newStackConcern(ConcernFeature, state.ServiceKey(stack.Name, svc.Name), SeverityWarning, why)
		c.Task = svc.Tasks[at].ID
		all = append(all, c)
	}
	return all
}
