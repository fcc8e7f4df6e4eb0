package api

import (
	"github.com/gitopsd/gitopsd/cluster/status/verdict"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file lets a client confirm an operation for the state that it has shown to the user.

// Preconditions has a value for [Operation.Deployment] by kind of operation. Each changes with what the operation would do.
type Preconditions map[OperationKind]string

func preconditionsOf(v *state.View, stack, service string, kinds ...OperationKind) Preconditions {
	all := Preconditions{}
	for _, kind := range kinds {
		all[kind] = preconditionOf(v, Operation{Kind: kind, Stack: stack, Service: service})
	}
	return all
}

// preconditionOf hashes what decides the effect of an operation.
func preconditionOf(v *state.View, op Operation) string {
	e, _ := v.Stacks.Get(op.Stack)
	s := e.Value
	inputs := []any{s.Outcome.Release}
	switch op.Kind {
	case OpPromote, OpAbort:
		inputs = append(inputs, rolloutInputs(v, op)...)
	case OpRollback, RollBackWithData.Kind:
		target, _ := operate.RollbackTarget(v, s, "")
		inputs = append(inputs, verdict.DeploymentID(&s.Outcome), target.Release, s.Pinned != nil)
		for _, secret := range v.Secrets.All() { // a named commit is rendered with the stored values
			inputs = append(inputs, secret.Version)
		}
	default:
		inputs = append(inputs, s.Wanted.Approval(), s.Wanted.Decision, s.Wanted.Reasons, s.Pinned != nil, s.Suspended != nil)
	}
	return manifest.Hash(inputs)[:12]
}

// rolloutInputs leaves the step out for an abort, which does the same in each. A promotion also depends on the failures
// beside it, because the user has decided without knowing of a new one.
func rolloutInputs(v *state.View, op Operation) (inputs []any) {
	for key, e := range v.Services.Below(op.Stack + "/") {
		svc := &e.Value
		isSelected := op.Service == "" || key == state.ServiceKey(op.Stack, op.Service)
		if isSelected {
			inputs = append(inputs, svc.Target, svc.Stable)
		}
		if isSelected && op.Kind == OpPromote {
			inputs = append(inputs, svc.Stage, svc.Halted != nil)
		}
		if hasFailed := svc.Bad != "" || deployment.HasFailed(svc); hasFailed && op.Kind == OpPromote {
			inputs = append(inputs, key)
		}
	}
	return inputs
}

// CheckPrecondition refuses an operation that was confirmed for an earlier state, as on a page that has been open for long.
// It never refuses to stop, restart or pause, which is urgent whatever runs.
func (op Operation) CheckPrecondition(v *state.View) error {
	isUnconditional := op.Kind == Stop.Kind || op.Kind == OpRestart || op.Kind == OpPause
	if op.Deployment == "" || isUnconditional || op.Deployment == preconditionOf(v, op) {
		return nil
	}
	stack, _ := v.Stacks.Get(op.Stack)
	if all := deployment.All(stack.Value); len(all) > 0 && verdict.DeploymentID(&all[0]) == op.Deployment {
		return nil
	}
	return Conflictf("%s has changed in the meantime, so nothing was done; review it again", op.Stack)
}
