package dockerapi

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/tasks/taskops"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file decides what `dockerAPI: control` permits, and applies it on the leader.

// The values of [api.DockerCall.Verb].
const (
	verbStop    = "stop"
	verbStart   = "start"
	verbRestart = "restart"
	verbKill    = "kill"
	verbExec    = "exec"
)

func stackOf(task string) string {
	stack, _, _ := strings.Cut(task, "/")
	return stack
}

func grantOf(v *state.View, task string) policy.DockerAccess {
	grants, _ := admission.DockerGrants.Get(v, "")
	return grants.Value.Of(stackOf(task))
}

func requireControl(v *state.View, caller string) error {
	switch {
	case caller == "":
		return errReadOnly
	case grantOf(v, caller) != policy.DockerControl:
		return api.Deniedf("", "the Docker API is read-only for stack %s; to let it stop, start, signal and exec, "+
			"set `stacks: {%[1]s: {dockerAPI: control}}` in policy.yaml of the policy source", stackOf(caller))
	}
	return nil
}

// authorize checks a call on a task. The caller's node and the leader both run it.
func authorize(v *state.View, call api.DockerCall, target string) error {
	if err := requireControl(v, call.Caller); err != nil {
		return err
	}
	stack, _ := v.Stacks.Get(stackOf(target))
	task, _ := v.Tasks.Get(target) // a stopped one has no record, and the caller's node has checked it
	caller := scopeOf(v, call.Caller)
	if caller.source == "" || caller.source != stack.Value.Source || !caller.canSee(v, &task.Value) {
		return &api.Error{Kind: api.NotFound, Message: "No such container"}
	}
	if call.Verb == verbStart {
		return nil
	}
	from, isKnown := workloadOf(v, call.Caller)
	to, exists := workloadOf(v, target)
	switch {
	case !isKnown || !exists:
		return api.Conflictf("task %s is not running, or its stack is being changed; try again", target)
	case call.Verb == verbExec:
		if privilege := policy.ExtraPrivilege(from, to, call.User); privilege != "" {
			return api.Deniedf("", "exec in %s would give the caller %s, which it does not have; "+
				"give both services the same access, or use `gitopsctl exec`", target, privilege)
		}
	case call.Verb != verbKill && to.Service.Job():
		return api.Deniedf("", "%s is a job; use `gitopsctl job`", target)
	case call.Verb == verbStop && target == call.Caller:
		return api.Deniedf("", "stopping %s would stop the caller, which runs in the same task", target)
	}
	return nil
}

func workloadOf(v *state.View, id string) (policy.Workload, bool) {
	task, exists := v.Tasks.Get(id)
	spec := v.Specs.Ref(task.Value.Spec)
	stored, _ := v.Stacks.Get(task.Value.Stack)
	if !exists || spec == nil || stored.Value.Applied == nil {
		return policy.Workload{}, false
	}
	stack, isComplete := v.Rendered(stored.Value.Applied.Release)
	if stable := stored.Value.Stable; stable != nil { // the task may still be from that release
		earlier, _ := v.Rendered(stable.Release)
		stack.Volumes = slices.Concat(stack.Volumes, earlier.Volumes)
		stack.Networks = slices.Concat(stack.Networks, earlier.Networks)
	}
	return policy.Workload{Node: task.Value.Node, Stack: &stack, Service: &spec.Value.Service}, isComplete
}

func holdNameOf(task string) string { return taskops.DockerHoldPrefix(stackOf(task)) + path.Base(task) }

// stoppedTasks returns the tasks of a service that `docker stop` has removed. They remain visible, so
// that a program can start them again.
func stoppedTasks(v *state.View, stack, service string) (tasks []*state.Task) {
	prefix := taskops.DockerHoldPrefix(stack)
	for name, e := range state.Holds.Below(v, prefix+service+".") {
		id := stack + "/" + strings.TrimPrefix(name, prefix)
		if e.Value.Covers(service) && len(e.Value.Targets) == 1 && v.Tasks.Ref(id) == nil {
			gen, _ := strconv.Atoi(strings.TrimPrefix(path.Ext(id), "."))
			tasks = append(tasks, &state.Task{
				ID: id, Stack: stack, Service: service, Slot: e.Value.Targets[0].Slot, Gen: gen,
				Node: e.Value.Targets[0].Node, Desired: state.DesiredStop, Made: e.At,
			})
		}
	}
	return tasks
}

// applyCall authorizes a call, audits it, and makes its changes. The caller's node then runs a kill or an exec.
func applyCall(ctx context.Context, r feature.Request, call api.DockerCall) (api.Result, error) {
	results := make(chan api.Result, 1)
	err := r.Leader.Do(ctx, func() error {
		v := r.Leader.View()
		if err := authorize(v, call, r.Task); err != nil {
			return err
		}
		message := strings.Join(strings.Fields(fmt.Sprintf("docker %s %s %.100s", call.Verb, r.Task, call.Detail)), " ")
		result, err := r.Commit(ctx, message, changesOf(v, call, r.Task)...)
		results <- result
		return err
	})
	if err != nil {
		return api.Result{}, err
	}
	return <-results, nil
}

func changesOf(v *state.View, call api.DockerCall, id string) []state.Change {
	task, _ := v.Tasks.Get(id)
	hold, isHeld := state.Holds.Get(v, holdNameOf(id))
	switch t := task.Value; {
	case call.Verb == verbStop:
		return []state.Change{state.Holds.Put(holdNameOf(id), hold.Version, state.Hold{
			Reason:  state.Reason{ID: api.ReasonStopped, Message: "stopped by " + call.Caller + " through the Docker API"},
			Targets: []state.HoldTarget{{Service: t.Service, Node: t.Node, Slot: t.Slot}},
		})}
	case call.Verb == verbStart && isHeld:
		return []state.Change{state.Holds.Delete(holdNameOf(id), hold.Version)}
	case call.Verb == verbRestart && t.Desired == state.DesiredRun:
		t.Desired = state.DesiredStop
		t.StopWhy = state.Reason{ID: api.ReasonStopped, Message: "restarted by " + call.Caller + " through the Docker API"}
		return []state.Change{state.Put(id, task.Version, t)}
	}
	return nil
}

// runHoldCleanup deletes the holds of `docker stop` when their stack is removed.
func runHoldCleanup(ctx context.Context, leader control.Leader) error {
	return periodic.Follow(ctx, leader, func(v *state.View, _ uint64) error {
		var items []state.Item
		for name, e := range state.Holds.All(v) {
			if stack := stackOf(name); v.Stacks.Ref(stack) == nil && strings.HasPrefix(name, taskops.DockerHoldPrefix(stack)) {
				items = append(items, state.Item{state.Holds.Delete(name, e.Version)})
			}
		}
		return control.ProposeAll(ctx, leader, "leader", items)
	})
}
