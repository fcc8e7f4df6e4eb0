// Package forecast predicts what a revision, a rollback, a drain or a restart would do. It applies the change to a fork
// of the state, and reads a dry run of the decision that follows, which its caller provides as a [Simulator].
package forecast

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file completes a dry run with what a user must know before merging.

// ReasonDowntime is the warning of a step that leaves a running service without a ready task.
const ReasonDowntime = "plan.downtime"

// ForUsers is [Preview] for users. It adds the changes that a suspension or a pin holds back, the approval or
// sync window that each stack would wait for, warnings about downtime and what clients lose, and the ports of new
// services.
func ForUsers(v *state.View, in accept.Intake, now plan.Now, simulate Simulator) (plan.Plan, error) {
	p, err := Preview(v, in, now, simulate)
	if err != nil {
		return p, err
	}
	if p.Steps, err = withHeldChanges(p.Steps, v, in, now, simulate); err != nil {
		return p, err
	}
	revision := &change.Revision{View: v, Source: in.Source, Bundle: in.Bundle, Unchanged: in.Unchanged}
	// Approving the whole revision also approves its removals.
	isApproved := accept.IsApproved(&v.Sources.Ref(in.Source).Value, in.Bundle.Revision)
	approvesRemovals := isApproved || slices.ContainsFunc(p.Steps, func(s plan.Step) bool {
		return s.Action == plan.ActWait && s.Stack == ""
	})
	var steps []plan.Step
	checked := map[string]bool{}
	for _, s := range p.Steps {
		spec := revision.Rendered(s.Stack)
		if s.Changes() && !checked[s.Stack] && (spec != nil || !approvesRemovals) {
			checked[s.Stack] = true
			if why := pendingGate(v, s, spec, now); why != nil {
				steps = append(steps, stepLike(s, plan.ActWait, s.Cause, *why))
			}
		}
		if spec != nil && s.Service != "" && stopsEveryTask(v, s, spec, spec.Service(s.Service)) {
			subject := cmp.Or(strings.Join(s.Joined, " and "), s.Service)
			why := plan.Reasonf(ReasonDowntime, "%s/%s is down until its new tasks are ready", s.Stack, subject)
			if svc := lookup.Service(v, state.ServiceKey(s.Stack, s.Service)); willClientsWait(v, s, svc, spec.Service(s.Service)) {
				why.Message = fmt.Sprintf("new connections to %s/%s wait until its new task is ready", s.Stack, subject)
				s.ClientsWait, s.LastDown = true, svc.Gap.Last
			}
			if clients := describeClients(v, s); clients != "" {
				why.Message += "; " + clients
				why.Cause.Summary = clients
			}
			if advice := adviseInPlace(v, s, spec.Service(s.Service)); advice != "" {
				why = why.Advise("%s", advice)
			}
			if s.Action == plan.ActUpdate {
				why = plan.Reasonf(ReasonDowntime, "%s/%s goes down: it is scaled to 0", s.Stack, s.Service)
			}
			s.Warnings = append(s.Warnings, why)
		} else if isWaitedFor(v, s) {
			s.Warnings = append(s.Warnings, plan.Reasonf(ReasonDowntime,
				"%s/%s is down until its new tasks are ready; connections keep waiting, for %s in all", s.Stack, s.Service, state.WaitLimit))
		}
		if spec != nil {
			s.Warnings = append(s.Warnings, jointDowntime(revision, s, spec, p.Steps)...)
		}
		if spec != nil && s.Changes() && s.Volume == "" && len(s.Fields) > 0 {
			s.Warnings = append(s.Warnings, serviceGuardWarnings(v, s.Stack, spec.Service(s.Service))...)
		}
		s.Warnings = append(s.Warnings, pendingTakeoverDowntime(revision, &s, p.Steps)...)
		if spec != nil && s.Action == plan.ActCreate && spec.Service(s.Service) != nil {
			s.Reason.Message += describePorts(spec.Service(s.Service).Ports)
		}
		steps = append(steps, s)
	}
	addLosses(steps, revision, in.MountedFiles)
	addAllowListWarnings(steps, revision, in.MountedFiles)
	p.Steps = append(sourceSettingSteps(v, in), steps...)
	return p, nil
}

// describePorts lists the ports that a new service publishes.
func describePorts(ports manifest.Ports) string {
	var list []string
	for _, p := range ports {
		if p.Published == 0 {
			list = append(list, fmt.Sprintf("%d/%s on an assigned port", p.Target, p.Proto()))
		} else {
			list = append(list, fmt.Sprintf("%d:%d/%s", p.Published, p.Target, p.Proto()))
		}
	}
	return describeList(", publishing ", list, "more port")
}

// describeList returns the first items after a prefix and counts the rest, or returns "" if there are none.
func describeList(prefix string, items []string, rest string) string {
	const maxListed = 10
	if len(items) == 0 {
		return ""
	}
	if more := len(items) - maxListed; more > 0 {
		items = append(items[:maxListed:maxListed], state.Count(more, rest))
	}
	return prefix + strings.Join(items, ", ")
}

// withHeldChanges plans the suspended and pinned stacks as if they followed Git, each after its wait.
func withHeldChanges(steps []plan.Step, v *state.View, in accept.Intake, now plan.Now, simulate Simulator) ([]plan.Step, error) {
	held := map[string]state.Reason{}
	bundle := *in.Bundle
	bundle.Stacks = slices.Clone(bundle.Stacks)
	for i := range bundle.Stacks {
		if spec := &bundle.Stacks[i]; spec.Suspended {
			held[spec.Name], spec.Suspended = *deployment.FreezeReason(state.Stack{}, spec), false
		}
	}
	var resume state.Item
	for name, e := range v.Stacks.All() {
		s := e.Value
		if deployment.WentBack(s) && s.Suspended == nil { // any change in Git ends this pin
			continue
		}
		if why := deployment.FreezeReason(s, nil); why != nil && s.Source == in.Source {
			held[name], s.Suspended, s.Pinned = *why, nil, nil
			resume = append(resume, state.Set(name, s))
		}
	}
	if len(held) == 0 {
		return steps, nil
	}
	fork := state.Fork(v)
	if len(resume) > 0 {
		if err := plan.ApplyToFork(fork, now, resume); err != nil {
			return nil, err
		}
	}
	in.Bundle = &bundle
	in.CarriedOver = false // that was for another state
	resumed, err := Preview(fork.View(), in, now, simulate)
	for _, name := range state.Keys(held) {
		isOwn := func(s plan.Step) bool { return s.Stack == name }
		own := slices.DeleteFunc(slices.Clone(resumed.Steps), func(s plan.Step) bool { return !isOwn(s) })
		if at := slices.IndexFunc(own, plan.Step.Changes); at >= 0 {
			wait := stepLike(own[at], plan.ActWait, own[at].Cause, held[name])
			steps = slices.Concat(slices.DeleteFunc(slices.Clone(steps), isOwn), []plan.Step{wait}, own)
		}
	}
	return steps, err
}

// pendingGate returns what the changes of a stack would wait for, or nil. spec is nil for a removal, which uses
// the applied settings.
func pendingGate(v *state.View, s plan.Step, spec *manifest.Stack, now plan.Now) *state.Reason {
	e, _ := v.Stacks.Get(s.Stack)
	next := v.AppliedRelease(&e.Value)
	if spec != nil {
		next = &state.Release{Stack: *spec}
		if spec.Approval { // only then do its services matter
			next = new(accept.ReleaseOf(spec))
		}
	}
	if next == nil {
		return nil
	}
	if spec = deployment.GateOf(v, &e.Value, next); !spec.Gated() {
		return nil
	}
	why, _ := deployment.ClosedGate(s.Stack, spec, s.Revision, now)
	return why
}

// stopsEveryTask reports whether a step stops all ready tasks of a service before a new one is ready.
func stopsEveryTask(v *state.View, step plan.Step, stack *manifest.Stack, next *manifest.Service) bool {
	action := step.Action
	if next == nil || next.Job() || (action != plan.ActReplace && action != plan.ActUpdate) {
		return false
	}
	tasks, ready := deployment.TasksOf(v, state.ServiceKey(stack.Name, next.Name)), 0
	slots := map[int]bool{}
	for _, t := range tasks {
		if isSurplus := t.Slot > max(1, next.Replicas) && next.Autoscale == nil && !next.IsGlobal(); isSurplus {
			continue
		}
		slots[t.Slot] = true
		if t.Desired == state.DesiredRun && t.Report.Ready() {
			ready++
		}
	}
	switch {
	case ready == 0, step.Reason.ID == plan.ReasonDisplaced && countMoves(&step) < ready:
		return false
	case action == plan.ActUpdate:
		return next.Replicas == 0 && next.Autoscale == nil && !next.IsGlobal()
	}
	scope := data.ExclusionOf(v, stack, next, []rollout.Slot{{Tasks: tasks}}).Scope
	startsFirst := next.Update.StartFirst || next.BlueGreen != nil || next.AddsCanaryTask()
	switch {
	case scope == rollout.ExcludeService:
		return true
	case startsFirst && scope != rollout.ExcludeSlot && !next.Single(), next.Partition > 0:
		return false
	case ready == 1 && len(slots) == 1:
		return true
	case ready == 1: // the rollout waits for the slot that is starting
		ready = len(slots)
	}
	isPaced := next.Stateful || len(next.Canary) > 0 || next.Disruption != (manifest.Disruption{})
	return !isPaced && (next.Update.Parallelism == 0 || next.Update.Parallelism >= ready)
}
