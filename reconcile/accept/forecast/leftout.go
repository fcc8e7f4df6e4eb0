package forecast

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/network/subnets"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/release/retry"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file corrects the steps of a stack for what its deployment does beyond the changed specs, and what it leaves out.

const reasonLeftOut = "plan.out-of-sync"

// withLeftOut announces retries, and turns the step of a change that stays rolled back into a warning.
func withLeftOut(after *state.View, accepted plan.Step, steps []plan.Step) (out []plan.Step) {
	stack := lookup.Stack(after, accepted.Stack)
	release := lookup.Release(after, stack.Applied)
	retried := retry.Due(after, stack)
	var warnings []state.Reason
	for _, s := range steps {
		key := state.ServiceKey(s.Stack, s.Service)
		svc := lookup.Service(after, key)
		rejection := deployment.RejectionOf(after, stack, s.Service, svc)
		leftOut := plan.Reasonf(reasonLeftOut, "leaves out the change of %s, which was rolled back", key).
			Advise("run `gitopsctl retry %s` to try it again", key)
		switch {
		case s.Service == "" || s.Action == plan.ActRemove:
		case rejection == deployment.RejectionHadNoRoom:
			s.Reason.Message += "; retries the change that was rolled back, because its replica count had no room"
		case rejection == deployment.RejectionScales:
			s.Action = plan.ActUpdate
			s.Reason = plan.Reasonf(catalog.ReasonRevision, "scales the version that serves")
			s.Fields = slices.DeleteFunc(slices.Clone(s.Fields), func(c manifest.Change) bool { return !deployment.IsCount(c) })
			warnings = append(warnings, leftOut)
		case stack.Outcome.IsRetry, slices.Contains(retried, s.Service):
			s.Reason.Message += "; retries the change that was rolled back, once"
		case rejection == deployment.RejectionStays,
			staysRolledBack(after, stack, s.Service, retried) && svc.Bad == release.Services[s.Service]:
			warnings = append(warnings, leftOut)
			continue
		case deployment.IsStopped(after, s.Stack, s.Service) && svc.Target != "":
			command := "start " + key
			if after.IsEjected(s.Stack) {
				command = "adopt " + s.Stack
			}
			s.Warnings = append(s.Warnings, plan.Reasonf(reasonLeftOut, "leaves out %s while it is stopped", key).
				Advise("run `gitopsctl %s`", command))
		}
		out = append(out, s)
	}
	return addStackWarnings(out, accepted, warnings...)
}

// staysRolledBack reports whether a service has a failed change that is not retried, or went back with one that has.
func staysRolledBack(v *state.View, stack *state.Stack, name string, retried []string) bool {
	release := lookup.Release(v, stack.Applied)
	rejected := deployment.RejectedServices(v, stack)
	causes := []string{name}
	if lookup.Service(v, state.ServiceKey(stack.Name, name)).Along {
		causes = slices.Concat(lookup.WithDependencies(v, release, name), images.MovingWith(v, stack, name))
	}
	return slices.ContainsFunc(causes, func(cause string) bool {
		return slices.Contains(rejected, cause) && !slices.Contains(retried, cause)
	})
}

// withNetworkChanges adds the restarts that new settings of networks cause, and warns of those that are not applied.
func withNetworkChanges(after *state.View, accepted plan.Step, steps []plan.Step) []plan.Step {
	release := lookup.Applied(after, accepted.Stack)
	for _, c := range subnets.Find(after, lookup.Stack(after, accepted.Stack)) {
		why := c.Explain()
		if !c.IsDue {
			steps = addStackWarnings(steps, accepted, why)
			continue
		}
		own := stepLike(accepted, plan.ActUpdate, accepted.Cause, why)
		own.Fields = c.Fields
		own.Warnings = []state.Reason{plan.Reasonf(ReasonDowntime, "all tasks on network %s stop before any starts again", c.Name)}
		isOfSettings := func(s plan.Step) bool { return s.Service == "" && s.Reason.ID == catalog.ReasonRevision }
		if at := slices.IndexFunc(steps, isOfSettings); at >= 0 {
			steps[at].Reason = why
			steps[at].Warnings = append(steps[at].Warnings, own.Warnings...)
		} else {
			steps = append(steps, own)
		}
		for _, name := range release.Names() {
			if !slices.Contains(c.Services, name) || after.ServiceSpec(release.Services[name]).Job() {
				continue
			}
			at := slices.IndexFunc(steps, func(s plan.Step) bool { return s.Service == name })
			if at < 0 {
				at = len(steps)
				steps = append(steps, stepLike(accepted, plan.ActUpdate, accepted.Cause, why))
				steps[at].Service = name
			}
			if steps[at].Action == plan.ActUpdate {
				steps[at].Action = plan.ActReplace
				steps[at].Reason = why.Restate("restarts with network %s", c.Name)
			}
		}
	}
	return steps
}

// addStackWarnings attaches warnings about a stack to its last step.
func addStackWarnings(steps []plan.Step, accepted plan.Step, warnings ...state.Reason) []plan.Step {
	if len(warnings) == 0 {
		return steps
	}
	if len(steps) == 0 {
		steps = append(steps, stepLike(accepted, plan.ActUpdate, accepted.Cause, plan.Reasonf(catalog.ReasonRevision, "no task restarts")))
	}
	last := &steps[len(steps)-1]
	last.Warnings = append(last.Warnings, warnings...)
	return steps
}

// afterNetworkChanges returns a view without the tasks that leave the networks which deployments recreate.
func afterNetworkChanges(v *state.View, now plan.Now) (*state.View, error) {
	var item state.Item
	for name, e := range v.Stacks.All() {
		changes := subnets.Find(v, &e.Value)
		if len(changes) == 0 {
			continue
		}
		for id, t := range v.Tasks.Below(name + "/") {
			switch isDue := func(c subnets.Change) bool { return c.IsDue && t.Value.Addrs[c.Name] != "" }; {
			case !slices.ContainsFunc(changes, isDue):
			case lookup.Report(v, id).HasFinished():
				t.Value.Addrs = nil
				item = append(item, state.Set(id, t.Value))
			default:
				item = append(item, plan.DeleteTask(v, id, t.Version)...)
			}
		}
	}
	if len(item) == 0 {
		return v, nil
	}
	fork := state.Fork(v)
	err := plan.ApplyToFork(fork, now, item)
	return fork.View(), err
}
