package answers

import (
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file tells sites that only share a network from those that call each other. It can spare a stack a rollback or a
// stall, and never causes a rollback.

// isBystander reports whether a site with routes of its own need not answer for the errors of another on its network,
// because that one's own change explains them better.
func isBystander(v *state.View, s, frontend *state.Stack, fault state.Entry[state.RouteFault]) bool {
	if !hasRoutes(v, s) {
		return false
	}
	if !fault.Value.HasAnswered {
		return true
	}
	hasChanged := isSuspect(frontend, fault) && !deployment.WentBack(*frontend)
	if !hasChanged || change.StackCalls(v, frontend, s) {
		return false
	}
	tasks := changeOf(v, frontend)
	return !tasks.areServing || tasks.starting != nil || changesOnlyImages(v, s)
}

func hasRoutes(v *state.View, s *state.Stack) bool {
	return slices.ContainsFunc(change.AppliedSpecs(v, s), func(spec *manifest.Service) bool { return len(spec.Routes) > 0 })
}

// changesOnlyImages reports whether a stack's latest deployment keeps all its services and their settings.
func changesOnlyImages(v *state.View, s *state.Stack) bool {
	i := slices.IndexFunc(s.History, func(o state.Outcome) bool { return o.Kind == state.Deployed })
	if i < 0 {
		return true // it is new, so no caller relies on a setting
	}
	before, _ := v.Releases.Get(s.History[i].Release)
	applied, _ := v.Releases.Get(s.Applied.Release)
	return maps.EqualFunc(before.Value.Services, applied.Value.Services, func(was, is string) bool {
		_, fields := manifest.Compare(v.ServiceSpec(was), v.ServiceSpec(is))
		return !slices.ContainsFunc(fields, func(c manifest.Change) bool { return !strings.HasSuffix(c.Path, ".image") })
	})
}

// AdviseOnSuspects returns the next step for errors that the latest change of any of the stacks may have caused. It
// offers rollbacks only if they undo all of these changes.
func AdviseOnSuspects(v *state.View, names []string) string {
	var logs, rollbacks []string
	canUndo := true
	for _, name := range names[:min(len(names), maxAdvisedStacks)] {
		e, _ := v.Stacks.Get(name)
		s := &e.Value
		if s.Removing {
			return "stack " + name + " was removed: " + adviseOnRemoval
		}
		if len(names) == 1 {
			return deployment.AdviseOnErrors(s)
		}
		logs = append(logs, "`gitopsctl logs "+name+"`")
		if s.Pinned == nil {
			rollbacks = append(rollbacks, "`gitopsctl rollback "+name+"`")
			canUndo = canUndo && len(s.History) > 0 && s.Outcome.Trigger.Kind == ""
		}
	}
	advice := "see " + strings.Join(logs, " and ") + ", and correct or revert the changes"
	if canUndo && len(rollbacks) > 0 && len(names) <= maxAdvisedStacks {
		advice += " or run " + strings.Join(rollbacks, " and ")
	}
	return advice
}

// maxAdvisedStacks limits the commands of a next step.
const maxAdvisedStacks = 4
