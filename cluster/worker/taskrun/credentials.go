package taskrun

import (
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// awaitsSuccessor reports whether there are credentials that the task's running containers cannot take.
func (j *Job) awaitsSuccessor() bool {
	return j.Credentials < j.View.CredentialNeedsOf(&j.Task.Spec).Fixed
}

// CredentialsAfter returns the log index of the credentials that the task has once the action has succeeded.
func (j *Job) CredentialsAfter() uint64 {
	if verb := j.Action.Verb; verb == converge.Create || verb == VerbMaintain && !j.awaitsSuccessor() {
		return max(j.Credentials, j.View.CredentialNeedsOf(&j.Task.Spec).Newest)
	}
	return j.Credentials
}

// leasedValues returns the values of all leases that a task of the spec may have, as far as this node can open them.
func (h *Host) leasedValues(view *state.View, spec *manifest.Service) (values []string) {
	for _, path := range view.CredentialNeedsOf(spec).Paths {
		for _, c := range view.CredentialsAt(path) {
			set, _ := view.OpenCredential(c.Value, h.cfg.OpenSecret) // no task of this node has had the others
			for _, variable := range set.Variables {
				if !variable.JSON {
					values = append(values, variable.Value)
				}
			}
		}
	}
	return values
}
