package cluster

import (
	"context"
	"fmt"
	"path"
	"reflect"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file lets root restart, stop and start the stacks that are listed for this node, if the leader cannot be asked.

// mayOperateLocally reports whether this node can carry out an operation by itself.
func (n *Node) mayOperateLocally(ctx context.Context, op api.Operation) bool {
	v := n.View()
	stack, _ := v.Stacks.Get(op.Stack)
	isOwn := stack.Value.Applied != nil && v.ListedNode(&stack.Value) == v.NodeName(n.cfg.ID)
	needsLeader := op.Fresh || op.Force && op.Kind != api.Start.Kind || v.Format < state.LeaderlessFormat
	return isOwn && op.Kind.Has(api.RunsLocally) && !needsLeader && api.CallerOf(ctx).IsLocal()
}

// operateOnOwnStack prefers the leader, which follows the update policy and keeps the audit trail.
func (n *Node) operateOnOwnStack(ctx context.Context, op api.Operation) (api.Result, error) {
	hasLeader := false
	switch self, _ := n.View().Nodes.Get(n.cfg.ID); {
	case self.Value.Restricted: // it may not ask the leader, but a start must know the newest target
		hasLeader = op.Kind == api.Start.Kind && n.Consistent(ctx) == nil
	case api.KindOf(n.Consistent(ctx)) != api.NoQuorum:
		if res, err := n.operateWithRetry(ctx, op); api.KindOf(err) != api.NoQuorum {
			return res, err
		}
	}
	message, err := n.operateLocally(ctx, op, hasLeader)
	if err != nil {
		return api.Result{}, err
	}
	n.log.Info("operation on this node", "kind", string(op.Kind), "stack", op.Stack, "service", op.Service, "actor", op.Actor)
	return api.Result{Index: n.View().Index, Message: message, Local: true}, nil
}

func (n *Node) operateLocally(ctx context.Context, op api.Operation, hasLeader bool) (message string, err error) {
	v := n.View()
	keys, err := localTargets(v, op)
	if err != nil {
		return "", err
	}
	target := path.Join(op.Stack, op.Service)
	where := " on " + v.NodeName(n.cfg.ID)
	switch op.Kind {
	case api.Stop.Kind:
		if op.Reason != "" {
			where += " (" + op.Reason + ")"
		}
		message = "stopped " + target + where
		err = n.worker.StopServices(ctx, keys, state.LocalStop{Request: op.ID, Why: "stopped by " + op.Actor + where})
	case api.Start.Kind:
		if keys, err = n.worker.StoppedServices(ctx, keys); err != nil || len(keys) == 0 {
			message = target + " is not stopped"
			break
		}
		message, err = n.startLocally(ctx, keys, hasLeader, op.Force)
		message = "started " + target + where + message
	default:
		message = "restarting " + target + where
		err = n.worker.RestartServices(ctx, keys)
	}
	if err != nil {
		return "", api.Conflictf("cannot %s %s: %v", op.Kind, target, err)
	}
	return message, nil
}

// startLocally ends the stops of services, and returns the end of a sentence that says which versions will run.
func (n *Node) startLocally(ctx context.Context, keys []string, hasLeader, force bool) (string, error) {
	v := n.View()
	tasks := resumableTasks(v, n.cfg.ID, keys)
	if hasLeader {
		return describeReplaced(v, tasks), n.worker.ReleaseServices(ctx, keys)
	}
	var versions []string
	for _, t := range tasks {
		if old, newer := findNewerImage(v, t); newer != "" && !force {
			return "", fmt.Errorf("there is no leader, so %s would run %s, although %s is newer and may have migrated its data; "+
				"start it when a server is back, or add --force", t.Key(), old, newer)
		}
		versions = append(versions, fmt.Sprintf("%s runs %s of %.8s", t.Service, v.ServiceSpec(t.Spec).Main().Image, t.Revision.Commit))
	}
	_, err := n.worker.StartServices(ctx, keys)
	return strings.TrimSuffix(" without a leader: "+strings.Join(slices.Compact(versions), ", "), ": "), err
}

// resumableTasks returns the tasks of the services that would run on a node once their stop has ended.
func resumableTasks(v *state.View, node string, keys []string) (tasks []*state.Task) {
	for _, key := range keys {
		for id, e := range v.TasksOf(key) {
			t := &e.Value
			report, _ := v.Reports.Get(id)
			mayRun := t.Desired == state.DesiredRun || t.Desired == state.DesiredReady && t.IsAuthorized
			if t.Node == node && mayRun && !converge.IsOneOff(t) && !report.Value.HasEnded() {
				tasks = append(tasks, t)
			}
		}
	}
	return tasks
}

func describeReplaced(v *state.View, tasks []*state.Task) string {
	var names []string
	for _, t := range tasks {
		if converge.AwaitsReplacement(v, t) {
			names = append(names, t.Service)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return "; the leader first updates " + state.ListSome(slices.Compact(names))
}

// findNewerImage returns an image of a task, and the one that replaces it in the service's target or in a later release.
// A version that was rolled back does not count.
func findNewerImage(v *state.View, t *state.Task) (old, newer string) {
	svc, _ := v.Services.Get(t.Key())
	stack, _ := v.Stacks.Get(t.Stack)
	specs := []string{svc.Value.Target}
	if applied := v.AppliedRelease(&stack.Value); applied != nil {
		specs = append(specs, applied.Services[t.Service])
	}
	if wanted, exists := v.Releases.Get(stack.Value.Wanted.Release); exists && stack.Value.Pinned == nil {
		specs = append(specs, wanted.Value.Services[t.Service])
	}
	for _, hash := range specs {
		spec := v.FindSpec(hash)
		if spec == nil || hash == svc.Value.Bad {
			continue
		}
		for _, c := range v.ServiceSpec(t.Spec).Containers {
			switch next := spec.Container(c.Name); {
			case next == nil:
			case next.Image != c.Image:
				return c.Image, next.Image
			case !reflect.DeepEqual(next.Builds, c.Builds):
				return c.Image, "another build"
			}
		}
	}
	return "", ""
}

// localTargets returns the keys of the services that an operation applies to.
func localTargets(v *state.View, op api.Operation) (keys []string, err error) {
	if host := converge.FindHost(v, op.Stack, op.Service); host != nil {
		return nil, api.Conflictf("%s runs in the tasks of %s, and only a server can %s it alone; run `gitopsctl %[3]s %[4]s/%[2]s`",
			op.Service, host.Name, op.Kind, op.Stack)
	}
	var names []string
	for key, e := range v.Services.Below(op.Stack + "/") {
		name := path.Base(key)
		names = append(names, name)
		isSkipped := op.Kind == api.OpRestart && v.ServiceSpec(e.Value.Target).Job()
		if op.Service != "" && op.Service != name || isSkipped {
			continue
		}
		if why := loggedHold(v, op.Stack, name); why != "" && op.Kind == api.Start.Kind {
			return nil, api.Conflictf("%s is %s, which only a server can end; start the other services by name", key, why)
		}
		keys = append(keys, key)
	}
	if op.Service != "" && !slices.Contains(names, op.Service) {
		return nil, api.NotFoundf("service", op.Service, names)
	}
	return keys, nil
}

// loggedHold describes a hold in the Raft log that keeps a service stopped, or returns "". A backup's does not once the
// service has a successor, which starts when that backup has ended or is abandoned.
func loggedHold(v *state.View, stack, service string) string {
	for _, hold := range state.Holds.Below(v, stack+"/") {
		isBinding := hold.Value.Covers(service)
		for _, t := range v.TasksOf(state.ServiceKey(stack, service)) {
			isBinding = isBinding && (hold.Value.Backup == "" || t.Value.Desired == state.DesiredStop)
		}
		if isBinding {
			return hold.Value.Reason.Message
		}
	}
	return ""
}
