package cluster

import (
	"context"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/internal/admission"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file is the gate of policy for operations. What is deployed keeps running: it is healed, follows its schedules
// and returns after a volume operation. Whatever an operation starts beyond that passes [Node.permit].

// starter returns what an operation would start.
type starter func(v *state.View, op api.Operation) []policy.Item

// starters has the operations whose request shows what they start.
var starters = map[api.OperationKind]starter{
	api.OpJobRun:             startsService,
	api.Start.Kind:           startsStopped,
	api.CallDocker.Kind:      startsThroughDocker,
	api.RehearseRestore.Kind: startsRehearsal,
}

// The other operations, by the reason for which they need no starter. Every declared kind must be in one list.
var (
	// gatedByHandler evaluate policy themselves, because only their result shows what starts.
	gatedByHandler = []api.OperationKind{
		api.OpRestart, api.OpRefresh, api.OpRetry, api.OpRollback, api.OpSourceRemove, api.OpRun, api.OpExec,
	}
	// gatedAsRevision start something only through a release, whose verdict holds every rollout.
	gatedAsRevision = []api.OperationKind{
		api.OpSync, api.OpSourceAdd, api.OpApprove, api.OpResume, api.OpUnpin, api.OpPromote, api.OpAbort,
		api.OpSecretSet, api.OpSecretRevert, api.OpRestoreApprove, api.RetryBuilds.Kind, api.RollBackWithData.Kind,
		api.SetVariables.Kind, api.RemoveVariables.Kind, api.RevertVariables.Kind, api.SetGenerated.Kind,
		api.ResetGenerated.Kind, api.CreateSOPSKey.Kind, api.ImportSOPSKeys.Kind, api.RemoveSOPSKey.Kind,
		api.StoreSet.Kind, api.StoreRemove.Kind, api.StoreRefresh.Kind, api.SetSource.Kind,
	}
	// keepDeployed may replace tasks, but only to keep what is deployed running.
	keepDeployed = []api.OperationKind{
		api.OpNodeDrain, api.OpNodeResume, api.OpNodeLabel, api.OpNodeRemove, api.OpNodeConfirmGone, api.OpVolumeForget,
		api.BackUpVolumes.Kind, api.RestoreVolumes.Kind, api.RecoverVolumes.Kind, api.ImportVolumes.Kind,
		api.MoveVolume.Kind, api.CancelVolumeOperation.Kind, api.ChooseVolume.Kind, api.AcceptVolume.Kind,
		api.ResetVolume.Kind, api.FailOver.Kind, api.RecoverCopy.Kind,
	}
	startNothing = []api.OperationKind{
		api.OpSuspend, api.OpPause, api.OpRunEnd, api.OpSecretRemove, api.OpRegistryLogin, api.OpRegistryLogout,
		api.OpVolumeRemove, api.OpNodePause, api.OpTokenCreate, api.OpTokenRemove, api.OpRotate, api.OpAccessCreate,
		api.OpAccessRemove, api.OpNetworkEnable, api.OpNetworkDisable, api.Stop.Kind, api.RecordAccess.Kind,
		api.RecordRefusal.Kind, api.NotifyAdd.Kind, api.NotifyRemove.Kind, api.NotifyTest.Kind, api.Adopt.Kind,
		api.ReleaseSubnets.Kind, api.AddRepository.Kind, api.RemoveRepository.Kind, api.VerifyVolumes.Kind,
		api.DiscardOldData.Kind, api.AddressAdd.Kind, api.AddressRemove.Kind, api.AddressMove.Kind, api.AddressSet.Kind,
		api.HookSet.Kind, api.HookRemove.Kind, api.ShowGenerated.Kind, api.IngressSet.Kind, api.IngressRenew.Kind,
		api.IdentitySet.Kind, api.IdentityRemove.Kind, api.DiscardStandby.Kind, api.DismissUndoneJob.Kind,
		api.DiscardCopy.Kind, api.RestorePath.Kind,
		api.CheckSites.Kind, api.LeadNode.Kind,
	}
)

// handleGated runs the handler of an operation that policy allows.
func (n *Node) handleGated(ctx context.Context, op api.Operation, handle handler) (api.Result, error) {
	if starts := starters[op.Kind]; starts != nil {
		if err := n.permit(ctx, op.Stack, starts(n.View(), op)); err != nil {
			return api.Result{}, err
		}
	} else if !slices.Contains(slices.Concat(gatedByHandler, gatedAsRevision, keepDeployed, startNothing), op.Kind) {
		return api.Result{}, api.Invalidf("operation %q has no policy check", op.Kind)
	}
	res, err := handle(n, ctx, op)
	if err == nil && op.Kind == api.Stop.Kind {
		if denial := n.permit(ctx, op.Stack, startsStopped(n.View(), op)); api.KindOf(denial) == api.Denied {
			res.Message += "; warning: `gitopsctl start` would now be " + denial.Error()
		}
	}
	return res, err
}

// permit returns an error of kind Denied if policy does not allow these changes to what a stack runs.
func (n *Node) permit(ctx context.Context, stack string, items []policy.Item) error {
	v := n.View()
	e, exists := v.Stacks.Get(stack)
	if !exists {
		return nil
	}
	if err := n.reviewer.CheckOperation(ctx, admission.RunningSpec(v, &e.Value), items); err != nil {
		return err
	}
	needsRollout := slices.ContainsFunc(items, func(i policy.Item) bool { return i.Action == policy.ActionReplace })
	wanted := &e.Value.Wanted
	isDenied := wanted.Verdict.Deny && e.Value.Applied != nil && e.Value.Applied.Release == wanted.Release
	if needsRollout && isDenied && len(wanted.Reasons) > 0 { // no rollout of such a stack would begin
		return api.Deniedf(reconcile.ReasonPolicy, "denied by policy: %s", wanted.Reasons[0].Message)
	}
	return nil
}

// requested returns the items of an operation that does the same to each of some services.
func requested(action, stack string, services ...string) (items []policy.Item) {
	for _, service := range services {
		item := policy.Item{Action: action, Stack: stack, Service: service, Cause: policy.CausePerson}
		if !slices.Contains(items, item) {
			items = append(items, item)
		}
	}
	return items
}

func startsService(_ *state.View, op api.Operation) []policy.Item {
	return requested(policy.ActionStart, op.Stack, op.Service)
}

// startsStopped returns the stopped services that an operation selects.
func startsStopped(v *state.View, op api.Operation) []policy.Item {
	var services []string
	e, _ := v.Stacks.Get(op.Stack)
	for _, name := range serviceNames(v, &e.Value) {
		isSelected := op.Service == "" || op.Service == name
		if isSelected && len(reconcile.HoldsOn(v, op.Stack, name)) > 0 {
			services = append(services, name)
		}
	}
	for key, request := range converge.JoinedRequests.Below(v, op.Stack+"/") {
		name := key[len(op.Stack)+1:]
		host := converge.FindHost(v, op.Stack, name)
		if isSelected := op.Service == "" || op.Service == name; isSelected && request.Value.Stopped && host != nil {
			services = append(services, host.Name)
		}
	}
	return requested(policy.ActionStart, op.Stack, services...)
}

// startsThroughDocker includes a stop. A program that stops a container for its backup cannot read a warning, and would
// leave it down.
func startsThroughDocker(v *state.View, op api.Operation) []policy.Item {
	call, _ := api.CallDocker.Payload(op) // it has been validated
	if !slices.Contains([]string{"stop", "start", "restart"}, call.Verb) {
		return nil
	}
	return startsService(v, op)
}

func startsRehearsal(v *state.View, op api.Operation) []policy.Item {
	rehearsal, _ := api.RehearseRestore.Payload(op) // it has been validated
	var services []string
	for _, use := range rehearsal.Items {
		if host := converge.FindHost(v, op.Stack, use.Service); host != nil {
			use.Service = host.Name
		}
		services = append(services, use.Service)
	}
	return requested(policy.ActionStart, op.Stack, services...)
}
