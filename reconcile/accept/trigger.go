package accept

import (
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file names the change behind a deployment that no commit caused, and keeps a failed value from running again.

// editBatch is how far apart edits of variables may be to count as one change.
const editBatch = 10 * time.Second

// triggerOf returns what, other than a commit, has given the stack this release.
func (a *acceptance) triggerOf(old *state.Stack, spec *manifest.Stack, release string) state.Trigger {
	last, _ := deployment.Latest(old)
	switch {
	case release == old.Wanted.Release:
		return old.Wanted.Trigger
	case release == last.Release && last.Trigger.IsValue():
		return last.Trigger
	}
	before, _ := a.v.Rendered(last.Release)
	isNewCommit := a.src.Accepted != a.in.Bundle.Revision
	isRefreshUnfinished := last.Trigger.Digests != "" && (last.Kind == "" || last.Kind == state.Stalled)
	if isRefreshUnfinished && (!isNewCommit || differsOnlyInValues(&before, spec)) {
		return last.Trigger // a value joins it, as it joins an unfinished commit
	}
	editedAfter := a.unrenderedSince(last, isNewCommit)
	if hasUndeployedCommit(old, last) {
		if old.Stable == nil {
			return state.Trigger{}
		}
		before, _ = a.v.Rendered(old.Stable.Release)
		isReverted := isNewCommit && differsOnlyInValues(&before, spec)
		if !isReverted || len(changedSecrets(&before, spec)) == 0 {
			return state.Trigger{}
		}
		for _, o := range deployment.All(*old) { // the oldest one, because a rollback deploys that release again
			if o.Release == old.Stable.Release {
				editedAfter = o.Started
			}
		}
	}
	if isNewCommit && !differsOnlyInValues(&before, spec) {
		return state.Trigger{}
	}
	var secrets, services []string
	for _, use := range changedSecrets(&before, spec) {
		if strings.HasPrefix(use.secret, manifest.SealedPrefix) {
			services = append(services, use.service)
		} else {
			secrets = append(secrets, use.secret)
		}
	}
	trigger := deployment.NewTrigger(state.TriggerValues, services)
	variables := latestEdits(deployment.VariableEdits(a.v, old).At, editedAfter)
	switch {
	case slices.ContainsFunc(secrets, a.isSetByUser):
		trigger = deployment.NewTrigger(state.TriggerSecret, secrets)
	case len(variables) > 0:
		trigger = deployment.NewTrigger(state.TriggerVariable, variables)
	case isNewCommit: // it has changed an encrypted file
		return state.Trigger{}
	case len(secrets) > 0:
		trigger = deployment.NewTrigger(state.TriggerValues, append(services, secrets...))
	}
	if last.Kind != state.Deployed && last.Trigger.Kind == trigger.Kind && trigger.Kind != "" { // both are on trial
		return deployment.NewTrigger(trigger.Kind, append(trigger.List(), last.Trigger.List()...))
	}
	return trigger
}

// unrenderedSince returns the time after which an edit of a variable may have caused the stack's new release. An edit
// is rendered promptly, so it arrives together with a much later commit only if the source was held.
func (a *acceptance) unrenderedSince(last state.Outcome, isNewCommit bool) time.Time {
	wasHeld := len(a.src.Waiting) > 0 || a.src.Trouble != nil
	if recent := a.now().Add(-editBatch); isNewCommit && !wasHeld && recent.After(last.Started) {
		return recent
	}
	return last.Started
}

// differsOnlyInValues reports whether two renderings have the same services, apart from the values of their secrets
// and their refreshed digests.
func differsOnlyInValues(before, after *manifest.Stack) bool {
	isSetting := func(c manifest.Change) bool { return deployment.KindOf(c) == deployment.NewSettings }
	for i := range after.Services {
		old := before.Service(after.Services[i].Name)
		if old == nil {
			return false
		}
		if _, changes := manifest.Compare(old, &after.Services[i]); slices.ContainsFunc(changes, isSetting) {
			return false
		}
	}
	return len(before.Services) == len(after.Services)
}

func (a *acceptance) isSetByUser(secret string) bool {
	e, _ := a.v.Secrets.Get(secret)
	return e.Value.Stack == ""
}

// hasUndeployedCommit reports whether the stack's next deployment includes a change in Git.
func hasUndeployedCommit(s *state.Stack, last state.Outcome) bool {
	if s.Wanted.Trigger.Kind != "" {
		return false
	}
	return s.Wanted.Release != last.Release || last.Kind != state.Deployed && last.Trigger.Kind == ""
}

// secretUse is one value of a secret in one service.
type secretUse struct{ service, secret, ref string }

func secretUses(stack *manifest.Stack) (all []secretUse) {
	for i := range stack.Services {
		svc := &stack.Services[i]
		for k := range svc.Containers {
			for _, use := range svc.Containers[k].Secrets {
				all = append(all, secretUse{svc.Name, use.Secret, use.Ref})
			}
		}
	}
	for _, secret := range stack.Secrets {
		if secret.External { // a route may be its only user
			all = append(all, secretUse{"", secret.Name, secret.Ref})
		}
	}
	return all
}

// changedSecrets returns the values of after that before lacks.
func changedSecrets(before, after *manifest.Stack) []secretUse {
	known := map[[2]string]bool{}
	for _, use := range secretUses(before) {
		known[[2]string{use.secret, use.ref}] = true
	}
	return slices.DeleteFunc(secretUses(after), func(use secretUse) bool { return known[[2]string{use.secret, use.ref}] })
}

// latestEdits returns the variables of the newest change after a time.
func latestEdits(edits map[string]time.Time, after time.Time) []string {
	names := state.Keys(edits)
	for _, name := range names {
		after = plan.Later(after, edits[name].Add(-editBatch))
	}
	return slices.DeleteFunc(names, func(name string) bool { return !edits[name].After(after) })
}

// checkFailedValue returns a reason if a commit would deploy a value that was rolled back.
func (a *acceptance) checkFailedValue(old *state.Stack, spec *manifest.Stack, next state.Wanted) *state.Reason {
	last, _ := deployment.Latest(old)
	isAccepted := old.Wanted.Decision == state.DecisionAccepted && old.Wanted.Release == next.Release
	if !last.Trigger.IsValue() || next.Trigger.Kind != "" || isAccepted || old.Stable == nil {
		return nil
	}
	if !hasBegunRollback(a.v, old, last) || a.isValueReplaced(old, last, spec) {
		return nil
	}
	return new(plan.Reasonf(catalog.ValueFailed, "%s was rolled back, and this commit would deploy it again", last.Trigger).
		Advise("%s", deployment.NextStep(old.Name, last)))
}

// hasBegunRollback reports whether the stack or one of its services has given up its latest deployment.
func hasBegunRollback(v *state.View, s *state.Stack, last state.Outcome) bool {
	release, _ := v.Releases.Get(last.Release)
	for _, name := range release.Value.Names() {
		if e, _ := v.Services.Get(state.ServiceKey(s.Name, name)); deployment.HasJustFailed(s, &e.Value) &&
			e.Value.Bad == release.Value.Services[name] {
			return true
		}
	}
	return last.To.Commit != ""
}

// isValueReplaced reports whether a value of a failed deployment has changed since, or is no longer used.
func (a *acceptance) isValueReplaced(s *state.Stack, failed state.Outcome, spec *manifest.Stack) bool {
	edits := deployment.VariableEdits(a.v, s).At
	isEdited := func(name string) bool { return edits[name].After(failed.Started) }
	if failed.Trigger.Kind == state.TriggerVariable {
		return slices.ContainsFunc(failed.Trigger.List(), isEdited)
	}
	stable, _ := a.v.Rendered(s.Stable.Release)
	bad, _ := a.v.Rendered(failed.Release)
	if hadVariables := !differsOnlyInValues(&stable, &bad); hadVariables && slices.ContainsFunc(state.Keys(edits), isEdited) {
		return true
	}
	dropped := changedSecrets(spec, &bad)
	return slices.ContainsFunc(changedSecrets(&stable, &bad), func(use secretUse) bool { return slices.Contains(dropped, use) })
}
