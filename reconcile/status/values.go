package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reports the tasks that lack the current value of a secret or sealed variable, and the analysis of new values.

// addOldValues adds a warning for each value that tasks of a service lack, unless they are about to get it.
func (st *StackStatus) addOldValues(v *state.View, s *state.Stack) {
	isStored := func(p manifest.Problem) bool { return p.Rule == manifest.RuleSecretPending } // by releases up to 0.10.0
	if slices.ContainsFunc(st.Problems, isStored) {
		st.Problems = slices.DeleteFunc(slices.Clone(st.Problems), isStored)
	}
	hasValueFailed := st.Outcome.Kind == state.RolledBack && st.Outcome.Trigger.IsValue() // the outcome says so
	if s.Removing || s.Applied == nil || hasValueFailed {
		return
	}
	for i := range st.Services {
		key := state.ServiceKey(s.Name, st.Services[i].Name)
		lacking := tasksWithOldValues(v, s, &st.Services[i])
		for _, name := range state.Keys(lacking) {
			st.Problems = append(slices.Clip(st.Problems), manifest.Problem{
				Severity: manifest.Warn, Rule: manifest.RuleSecretPending, Stack: s.Name, Subject: name,
				Message: fmt.Sprintf("the current value of %s has not reached %s; %s",
					name, state.ListSome(lacking[name]), st.adviseOnOldValues(v, s, key)),
			})
		}
	}
}

// tasksWithOldValues returns the IDs of those tasks, by the name of the secret or variable.
func tasksWithOldValues(v *state.View, s *state.Stack, st *ServiceStatus) (lacking map[string][]string) {
	svc := lookup.Service(v, state.ServiceKey(s.Name, st.Name))
	wanted := lookup.Release(v, s.Applied).Services[st.Name]
	values := map[string][]deployment.NewValue{} // by spec
	valuesOf := func(spec string) []deployment.NewValue {
		if _, isKnown := values[spec]; !isKnown {
			values[spec] = deployment.NewValuesOf(v, s, v.ServiceSpec(spec), nil)
		}
		return values[spec]
	}
	for i := range st.Tasks {
		t := &st.Tasks[i]
		spec := v.ServiceSpec(t.Spec)
		isIdle := t.Desired != state.DesiredRun || t.Over() || slices.Contains(svc.Aside, t.Spec)
		if isIdle || spec.Job() || !slices.ContainsFunc(spec.Containers, hasSecrets) {
			continue
		}
		for _, value := range valuesOf(t.Spec) {
			isSame := func(other deployment.NewValue) bool { return other.Secret == value.Secret }
			isReleased := wanted != "" && !slices.ContainsFunc(valuesOf(wanted), isSame)
			if isReleased && isOnItsWay(v, s, svc, wanted, value) {
				continue
			}
			if lacking == nil {
				lacking = map[string][]string{}
			}
			name := strings.Join(value.Names, ", ")
			lacking[name] = append(lacking[name], t.ID)
		}
	}
	return lacking
}

// isOnItsWay reports whether a value of the wanted spec is reaching the tasks of a service, or runs its canary steps.
func isOnItsWay(v *state.View, s *state.Stack, svc *state.Service, wanted string, value deployment.NewValue) bool {
	isRotating := svc.FormerStable != "" && svc.Unrotated.ID == ""
	isInSteps := rollout.Canary(*svc, v.ServiceSpec(svc.Target)) && !svc.SkipsSteps
	isParked := svc.Step == state.StepPaused || svc.Halted != nil || isInSteps
	isUpdating := deployment.IsOpen(s) && (!isParked || svc.Target != wanted)
	return isRotating || isUpdating || isInSteps && value.IsCanary
}

func hasSecrets(c manifest.Container) bool { return len(c.Secrets) > 0 }

// adviseOnOldValues returns the next step that gives the tasks of a service the current values, and records a rollback.
func (st *StackStatus) adviseOnOldValues(v *state.View, s *state.Stack, key string) string {
	svc := lookup.Service(v, key)
	target := v.ServiceSpec(svc.Target)
	rollBack := func(to *state.Applied) string {
		st.ValuesRollback = deployment.RevisionName(s, *to)
		return fmt.Sprintf("run `gitopsctl rollback %s %.8s` to apply it to that version", s.Name, st.ValuesRollback)
	}
	switch {
	case s.Pinned != nil:
		return rollBack(s.Applied)
	case svc.FailedStable != "":
		return "the old version has failed with it; set another value, or finish the update"
	case s.Suspended != nil:
		return "run `gitopsctl resume " + s.Name + "`"
	case s.Wanted.IsHeld() || s.Waits != nil && s.Waits.ID == catalog.StackApproval:
		return "review `gitopsctl plan`, then run `" + deployment.ApproveCommand(s.Name, s.Wanted.Revision) + "`"
	case svc.Halted != nil || rollout.Canary(*svc, target) && svc.Step != state.StepPaused:
		if failed := st.describeFailedServices(); failed != "" {
			return failed + ", so push a fix, or run `gitopsctl promote " + key + "` anyway"
		}
		return "run `gitopsctl promote " + key + "`"
	case target.Partition > 0 && svc.Step == state.StepDone:
		return "lower the partition"
	case s.Stable == nil || mayHaveChangedData(v, s, svc) || deployment.PolicyDenial(s).ID != "":
		return "push a fix"
	case s.Outcome.Trigger.IsValue() && s.Outcome.Kind == state.Stalled:
		return cmp.Or(deployment.NextStep(s.Name, s.Outcome), "run `gitopsctl retry "+s.Name+"`")
	}
	return rollBack(s.Stable)
}

func mayHaveChangedData(v *state.View, s *state.Stack, svc *state.Service) bool {
	stable := v.ServiceSpec(svc.Stable)
	return svc.Migrated || migration.MayHaveChangedMounts(v, s, &v.ReleaseOf(s, stable.Name, svc.Stable).Stack, stable)
}

// addReview adds the result of the analysis that follows new values.
func (b *statusBuilder) addReview() {
	review := b.svc.Review
	if review == nil || b.st.Reason.ID != "" {
		return
	}
	why, hasFailed := rollout.ReviewResult(review, b.target)
	if hasFailed {
		b.st.worsen(Degraded)
		why = why.Advise("%s", deployment.AdviseCorrection(b.st.Stack, review.Trigger))
	}
	b.st.Reason = why
}
