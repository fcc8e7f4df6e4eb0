package worker

import (
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file tracks which leased credentials a task has. Each new attempt gets the current ones, and so do the
// templates that change in place. For anything else, the leader replaces the task.

// awaitsSuccessor reports whether there are credentials that the task's running containers cannot take.
func (j *job) awaitsSuccessor() bool {
	return j.credentials < j.view.CredentialNeedsOf(&j.task.Spec).Fixed
}

// credentialsAfter returns the log index of the credentials that the task has once the action has succeeded.
func (j *job) credentialsAfter() uint64 {
	if verb := j.action.Verb; verb == converge.Create || verb == verbMaintain && !j.awaitsSuccessor() {
		return max(j.credentials, j.view.CredentialNeedsOf(&j.task.Spec).Newest)
	}
	return j.credentials
}

// reportCredentials reports the credentials that are newer than those that a task was assigned with.
func (w *Worker) reportCredentials(assigned []converge.Assignment) {
	for i := range assigned {
		a := &assigned[i]
		report := w.lastReports[a.ID]
		report.Credentials = a.Last.Credentials
		if have := w.memoryOf(a.ID).credentials; have > state.CredentialsOf(&a.Task, &a.Last) && !a.Last.HasEnded() {
			report.Credentials = have
		}
		w.lastReports[a.ID] = report
	}
}

// leasedValues returns the values of all leases that a task of the spec may have, as far as this node can open them.
func (w *Worker) leasedValues(view *state.View, spec *manifest.Service) (values []string) {
	for _, path := range view.CredentialNeedsOf(spec).Paths {
		for _, c := range view.CredentialsAt(path) {
			set, _ := view.OpenCredential(c.Value, w.cfg.OpenSecret) // no task of this node has had the others
			for _, variable := range set.Variables {
				if !variable.JSON {
					values = append(values, variable.Value)
				}
			}
		}
	}
	return values
}
