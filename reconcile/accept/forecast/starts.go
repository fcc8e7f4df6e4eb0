package forecast

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Starts returns the steps that an operation causes in a stack, from the states before and after it. deploys is set if
// the applied release begins to roll out. A service that returns to its stable spec has no step.
func Starts(before, after *state.View, stack string) (steps []plan.Step, deploys bool) {
	old := lookup.Stack(before, stack)
	next := lookup.Stack(after, stack)
	addStep := func(action plan.Action, service string) {
		steps = append(steps, plan.Step{Action: action, Cause: plan.CausePerson, Stack: stack, Service: service})
	}
	if next.Removing && !old.Removing {
		addStep(plan.ActRemove, "")
		return steps, false
	}
	release := lookup.Release(after, next.Applied)
	deploys = next.Applied != nil && (old.Applied == nil || old.Applied.Release != next.Applied.Release)
	names := release.Names()
	for key := range after.Services.Below(stack + "/") {
		names = append(names, key[len(stack)+1:]) // a kept service is in no release
	}
	slices.Sort(names)
	staysBack := map[string]bool{}
	for _, name := range slices.Compact(names) {
		was := lookup.Service(before, state.ServiceKey(stack, name))
		svc := lookup.Service(after, state.ServiceKey(stack, name))
		want := release.Services[name]
		staysBack[name] = svc.Bad != "" && svc.Bad == want
		isRetried := was.Bad != "" && was.Bad == want && !staysBack[name]
		deploys = deploys || isRetried
		isRestarted := svc.Restart > was.Restart
		isAsked := svc.Asked != nil && was.Asked == nil
		isReleased := len(lookup.Holds(after, stack, name)) < len(lookup.Holds(before, stack, name))
		switch {
		case isRestarted && !after.ServiceSpec(svc.Target).Job():
			addStep(plan.ActReplace, name)
		case isRestarted, isAsked, isReleased:
			addStep(plan.ActCreate, name)
		}
	}
	if deploys {
		updates := serviceSteps(before, after, plan.Step{Cause: plan.CausePerson, Stack: stack})
		steps = append(steps, slices.DeleteFunc(updates, func(s plan.Step) bool { return staysBack[s.Service] })...)
	}
	return steps, deploys
}
