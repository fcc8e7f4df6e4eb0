package cluster

import (
	"context"
	"path"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file lets root restart, stop and start the stacks that are listed for this node, if the leader cannot be asked.

// mayOperateLocally reports whether this node can carry out an operation by itself.
func (n *Node) mayOperateLocally(ctx context.Context, op api.Operation) bool {
	v := n.View()
	stack, _ := v.Stacks.Get(op.Stack)
	isOwn := stack.Value.Applied != nil && v.ListedNode(&stack.Value) == v.NodeName(n.cfg.ID)
	isLocalKind := slices.Contains([]api.OperationKind{api.OpRestart, api.Stop.Kind, api.Start.Kind}, op.Kind)
	needsLeader := op.Fresh || op.Force || v.Format < state.LeaderlessFormat
	return isOwn && isLocalKind && !needsLeader && api.CallerOf(ctx).IsLocal()
}

// operateOnOwnStack prefers the leader, which follows the update policy and keeps the audit trail.
func (n *Node) operateOnOwnStack(ctx context.Context, op api.Operation) (api.Result, error) {
	if self, _ := n.View().Nodes.Get(n.cfg.ID); !self.Value.Restricted && api.KindOf(n.Consistent(ctx)) != api.NoQuorum {
		if res, err := n.operateWithRetry(ctx, op); api.KindOf(err) != api.NoQuorum {
			return res, err
		}
	}
	message, err := n.operateLocally(ctx, op)
	if err != nil {
		return api.Result{}, err
	}
	n.log.Info("operation on this node", "kind", string(op.Kind), "stack", op.Stack, "service", op.Service, "actor", op.Actor)
	return api.Result{Index: n.View().Index, Message: message, Local: true}, nil
}

func (n *Node) operateLocally(ctx context.Context, op api.Operation) (message string, err error) {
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
		var wasStopped bool
		message = target + " is not stopped"
		if wasStopped, err = n.worker.StartServices(ctx, keys); wasStopped {
			message = "started " + target + where
		}
	default:
		message = "restarting " + target + where
		err = n.worker.RestartServices(ctx, keys)
	}
	if err != nil {
		return "", api.Conflictf("cannot %s %s: %v", op.Kind, target, err)
	}
	return message, nil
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
