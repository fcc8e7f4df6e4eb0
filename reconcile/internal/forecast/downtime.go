package forecast

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file predicts the downtime that two steps of a plan cause together.

// jointDowntime returns the warning of a step that takes over from a removed service, or that only works once another
// service is updated too. Its cause names that other service.
func jointDowntime(r *change.Revision, edits editCache, step plan.Step, stack *manifest.Stack, steps []plan.Step) []state.Reason {
	next := stack.Service(step.Service)
	if next == nil || next.Job() || !step.Changes() || step.Volume != "" {
		return nil
	}
	for i := range steps {
		var why state.Reason
		switch other := &steps[i]; {
		case other.Service == "" || other.Volume != "":
		case other.Action == plan.ActRemove:
			why = takeoverDowntime(r, stack, next, other)
		case other.Stack == step.Stack && other.Service == step.Service:
		case step.Action == plan.ActReplace && r.Rendered(other.Stack) != nil:
			why = couplingDowntime(r.View, edits, &step, other, next, r.Rendered(other.Stack).Service(other.Service))
		}
		if why.ID != "" {
			why.Cause.Service = steps[i].Service
			return []state.Reason{why}
		}
	}
	return nil
}

// adviseInPlace returns the advice of a downtime warning for a Compose service with clients, if it is replaced only for
// the files of one mounted directory that it has not written to.
func adviseInPlace(v *state.View, step plan.Step, next *manifest.Service) string {
	if len(step.Fields) != 1 || len(next.Ports)+len(next.Routes) == 0 {
		return ""
	}
	for i := range next.Containers {
		c := &next.Containers[i]
		for _, m := range c.Mounts {
			isEdited := step.Fields[0].Path == "containers["+c.Name+"].mounts["+m.Target+"].digest"
			isWritten := m.Checkout && !m.ReadOnly && data.WrittenCopy(v, data.MountKey(step.Stack, m)) != nil
			if isCompose := next.ContainerFiles != ""; isEdited && m.Dir && isCompose && !isWritten {
				return fmt.Sprintf("if it serves %s as static files, avoid that with `x-gitops: {updateInPlace: [%s]}`",
					m.Target, m.Source)
			}
		}
	}
	return ""
}

// editCache has the summary of each service's changes, because every pair of them is compared.
type editCache map[[2]string]change.Edit

func (c editCache) of(s *plan.Step, r *state.Report) change.Edit {
	key := [2]string{s.Stack, s.Service}
	if _, isKnown := c[key]; !isKnown {
		c[key] = change.EditOf(s.Fields, cmp.Or(r.Sockets, &state.Sockets{}).Open)
	}
	return c[key]
}

// servingTask returns a ready task of a service with its report, or nil.
func servingTask(v *state.View, stack, service string) (*state.Task, *state.Report) {
	for id, e := range v.TasksOf(state.ServiceKey(stack, service)) {
		if r := v.Reports.Ref(id); r != nil && e.Value.Desired == state.DesiredRun && r.Value.Running() && r.Value.Ready() {
			return &e.Value, &r.Value
		}
	}
	return nil, nil
}

// takeoverDowntime returns a warning if a removed service stops before next is ready to replace it.
func takeoverDowntime(r *change.Revision, stack *manifest.Stack, next *manifest.Service, removal *plan.Step) state.Reason {
	task, _ := servingTask(r.View, removal.Stack, removal.Service)
	if task == nil || r.View.ServiceSpec(task.Spec).Job() {
		return state.Reason{}
	}
	gap := r.GapBetween(task, data.User{Stack: stack.Name, Declarations: stack, Spec: next})
	if gap == "" {
		return state.Reason{}
	}
	return plan.Reasonf(ReasonDowntime, "%s stops before %s is ready to take over its %s",
		task.Key(), state.ServiceKey(stack.Name, next.Name), gap)
}

// pendingTakeoverDowntime returns the warning of a removal whose successor an earlier commit has added, in a stack that
// has no step in this plan.
func pendingTakeoverDowntime(r *change.Revision, removal *plan.Step, steps []plan.Step) []state.Reason {
	giver := r.View.Stacks.Ref(removal.Stack)
	if removal.Action != plan.ActRemove || removal.Service == "" || giver == nil || giver.Value.Ties == nil {
		return nil
	}
	for _, name := range giver.Value.Ties.Awaits {
		taker, _ := r.View.Stacks.Get(name)
		release := r.View.AppliedRelease(&taker.Value)
		isPlanned := func(s plan.Step) bool { return s.Stack == name && s.Service != "" && s.Changes() }
		if release == nil || slices.ContainsFunc(steps, isPlanned) {
			continue
		}
		for _, service := range release.Names() {
			next := r.View.ServiceSpec(release.Services[service])
			if why := takeoverDowntime(r, &release.Stack, next, removal); why.ID != "" && !next.Job() {
				return []state.Reason{why}
			}
		}
	}
	return nil
}

// couplingDowntime returns a warning if the new tasks of a step and the old tasks of another cannot reach each other.
func couplingDowntime(v *state.View, edits editCache, step, other *plan.Step, next, nextPeer *manifest.Service) state.Reason {
	if nextPeer == nil || nextPeer.Job() || !other.Changes() || !change.SharesNetwork(next, nextPeer) {
		return state.Reason{}
	}
	task, report := servingTask(v, step.Stack, step.Service)
	peerTask, peerReport := servingTask(v, other.Stack, other.Service)
	if task == nil || peerTask == nil {
		return state.Reason{}
	}
	oldPeer := v.ServiceSpec(peerTask.Spec)
	if !change.SharesNetwork(v.ServiceSpec(task.Spec), oldPeer) {
		return state.Reason{}
	}
	if !change.SharesNetwork(next, oldPeer) {
		return plan.Reasonf(ReasonDowntime, "%s changes networks, and is cut off from %s until both are updated",
			task.Key(), peerTask.Key())
	}
	if port := change.MovedContainerPort(edits.of(step, report), edits.of(other, peerReport)); port != "" {
		return plan.Reasonf(ReasonDowntime, "%s appears to move from port %s, so requests from %s can fail until both are updated",
			task.Key(), port, peerTask.Key())
	}
	return state.Reason{}
}
