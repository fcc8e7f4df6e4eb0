package deployment

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// DescribeRollback describes a RolledBack outcome.
func DescribeRollback(id, stack string, o state.Outcome) state.Reason {
	prefix := fmt.Sprintf("%s was rolled back to %s: ", o.Revision, o.To)
	if o.Trigger.Kind != "" {
		prefix = fmt.Sprintf("%s was rolled back: ", o.Trigger)
	}
	return plan.PassOn(id, prefix, o.Reason).Advise("%s", NextStep(stack, o))
}

// NextStep returns the advice for a deployment that was rolled back. It depends on what changed, and on what is to
// blame for the failure.
func NextStep(stack string, o state.Outcome) string {
	retry := "run `gitopsctl retry " + stack + "`"
	traits := catalog.Lookup(o.Reason.ID)
	switch {
	case o.Reason.ID == catalog.StackTied: // its reason names the other stack
		return ""
	case o.Reason.ID == catalog.RolloutAborted && o.Trigger.Kind == "":
		return "revert the commit, or " + retry + " to deploy it after all"
	case o.Trigger.IsValue():
		return correctionOf(stack, o.Trigger) + "; if the value is right, " + retry
	case o.Trigger.Digests != "" && o.Reason.ID != catalog.RouteErrors:
		return correctionOf(stack, o.Trigger) + "; if the image is right, " + retry
	case o.Reason.ID == catalog.RouteErrors:
		return AdviseLogs(stack, o.Reason) + ", and push a fix; if the commit is right, " + retry + AdviseAccepting(stack, o.Reason)
	case o.Reason.ID == catalog.SecretMissing:
		return "the deployment starts again once the secret is set"
	case o.Reason.ID == catalog.ImageDenied:
		return "a new registry login retries it; otherwise push a fix, or " + retry
	case traits.Fault == catalog.FaultChange && traits.EndedBy == catalog.ByOperator && traits.Next(stack) != "":
		return traits.Next(stack) + " and " + retry + ", or push a fix"
	case traits.Fault == catalog.FaultUnknown:
		return "push a fix, or " + retry + " if the commit is right"
	case traits.Fault == catalog.FaultOutside, traits.Fault == catalog.FaultCluster, o.Reason.Is(catalog.ClassRefusal):
		return "push a fix, or remove the cause and " + retry
	}
	return "push a fix to try again"
}

// correctionOf returns the advice that corrects a change.
func correctionOf(stack string, t state.Trigger) string {
	switch t.Kind {
	case state.TriggerSecret:
		var commands []string
		for _, name := range t.List() {
			commands = append(commands, "`gitopsctl secret revert "+name+"`")
		}
		return "set another value, or run " + strings.Join(commands, " and ")
	case state.TriggerVariable:
		return "set another value, or run `gitopsctl var revert --stack " + stack + " " + strings.Join(t.List(), " ") + "`"
	case state.TriggerValues:
		return "correct the value where it is stored"
	case state.TriggerImage:
		return "push a working image and run `gitopsctl refresh " + stack + "`, or commit another tag"
	}
	return "push a fix"
}

// AdviseLogs names the logs that explain the failure of a site: those of its stack, or of the proxy that has refused it.
func AdviseLogs(stack string, why state.Reason) string {
	return catalog.Lookup(catalog.RouteErrors).Next(cmp.Or(lookup.StackName(why.Cause.Task), stack))
}

// AdviseOnErrors returns the next step for a deployment that keeps running although a route fails.
func AdviseOnErrors(s *state.Stack, why state.Reason) string {
	advice := AdviseLogs(s.Name, why) + ", and " + correctionOf(s.Name, s.Outcome.Trigger)
	canBeUndone := s.Outcome.Trigger.Kind == "" || s.Outcome.Trigger.Digests != ""
	if len(s.History) > 0 && canBeUndone && !WentBack(*s) && s.Outcome.Kind != state.RolledBack {
		advice += " or run `gitopsctl rollback " + s.Name + "`"
	}
	return advice
}

// NotUndone returns a message suffix that names the jobs whose effects a rollback leaves in place,
// or "" if none ran.
func NotUndone(v *state.View, stack, from, to string) string {
	if IsRollingBackData(v, stack) {
		return ""
	}
	was, _ := v.Releases.Get(from)
	next, _ := v.Releases.Get(to)
	var did []string
	for _, name := range was.Value.Names() {
		if IsFailureHook(&was.Value, name) { // it only reacted to the failure
			continue
		}
		hash := was.Value.Services[name]
		spec, ok := v.Specs.Get(hash)
		if !ok || !IsOneTimeJob(&spec.Value.Service) || next.Value.Services[name] == hash {
			continue
		}
		for id, t := range v.TasksOf(state.ServiceKey(stack, name)) {
			r, _ := v.Reports.Get(id)
			isWithdrawn := t.Value.End.ID != "" && t.Value.Done.IsZero() && r.Value.Phase == state.PhaseFailed &&
				r.Value.StartedUnix == 0 && r.Value.Ended.ID == ""
			if t.Value.Spec == hash && r.Value.Attempt > 0 && t.Value.Desired != state.DesiredReady && !isWithdrawn {
				did = append(did, name)
				break
			}
		}
	}
	if len(did) == 0 {
		return ""
	}
	return "; changes made by " + strings.Join(did, " and ") + " are not undone"
}

// StackRollbackReason attributes a stack's rollback to the service that failed.
func StackRollbackReason(service string, why state.Reason) *state.Reason {
	why.Cause.Code = state.CauseStackRollback
	return new(plan.OfService(service, why).Restate("%s: %s", service, why.Message))
}

// MayRepairJob reports whether a Job is unchanged, but would start with other variables or files.
func MayRepairJob(was, target *manifest.Service) bool {
	if !target.IsSameJob(was) {
		return false
	}
	plain := *target
	plain.Definition = ""
	return manifest.EffectOf(was, &plain) == manifest.Replace
}

// AdviseAccepting returns the end of the advice for the answer of a site, which may be intended.
func AdviseAccepting(stack string, why state.Reason) string {
	if why.Cause.Task == "" && why.Cause.Code != state.CauseOtherStack { // the errors of clients
		return ""
	}
	return "; if that answer is intended, run `gitopsctl check " + stack + " --accept`"
}
