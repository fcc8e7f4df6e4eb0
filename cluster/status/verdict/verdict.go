package verdict

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// This file answers whether a stack's deployment has worked. Commands, pull requests, notifications and promotions
// only format the answer.

// Verdict is the result of a stack's newest change, together with what its clients get now.
type Verdict struct {
	Progress
	// Applied is the ending of the last change that began to roll out. End differs while a newer one is held.
	Applied Ending `json:"applied,omitempty"`
	// Failure is the concern that keeps the stack from working, whatever its deployment's ending is.
	Failure *Concern `json:"failure,omitempty"`
	// IsConfirming is set while a route waits for its port or certificate, a site for a task that has started again, or
	// a service is starting after a stop.
	IsConfirming bool `json:"confirming,omitempty"`
	// IsSettled is set if the stack works, matches Git, and all its tasks are healthy.
	IsSettled bool `json:"settled,omitempty"`
}

// Works reports whether the newest change is deployed and nothing keeps the stack from serving.
func (v Verdict) Works() bool { return v.End == EndDeployed && v.Failure == nil }

// decide returns the verdict on a stack, and lowers its health if the concerns know more, as those of features do.
func decide(p Progress, stack *status.StackStatus, concerns []Concern) Verdict {
	v := Verdict{Progress: p, Applied: Ending(stack.Outcome.Kind)}
	for _, c := range concerns {
		if c.Stack != stack.Name {
			continue
		}
		isBetterCause := v.Failure == nil || v.Failure.CausedBy != "" && c.CausedBy == ""
		if (c.IsOutage() || c.is(catalog.ClassFails)) && isBetterCause {
			v.Failure = &c
		}
		v.IsConfirming = v.IsConfirming || c.Reason == catalog.RoutePending
	}
	if v.Failure != nil && stack.Health == status.Healthy {
		stack.Health = status.Degraded
		stack.Ready = false
	}
	v.IsSettled = v.Works() && stack.Ready
	return v
}

// Verdicts returns one verdict for each stack, in the same order.
func Verdicts(v *state.View, stacks []status.StackStatus, concerns []Concern) []Verdict {
	byStack := map[string][]Concern{}
	for _, c := range concerns {
		byStack[c.Stack] = append(byStack[c.Stack], c)
	}
	groups := sites.Groups{View: v}
	all := make([]Verdict, len(stacks))
	for i := range stacks {
		all[i] = decide(CurrentProgress(v, &stacks[i]), &stacks[i], byStack[stacks[i].Name])
		all[i].IsConfirming = all[i].IsConfirming || len(stacks[i].Sites) > 0 && groups.AwaitsAnswer(stacks[i].Name)
		all[i].IsConfirming = all[i].IsConfirming || isResuming(v, &stacks[i])
	}
	return all
}

// isResuming reports whether a service of the stack is starting after a stop, and has met no obstacle.
func isResuming(v *state.View, stack *status.StackStatus) bool {
	return slices.ContainsFunc(stack.Services, func(svc status.ServiceStatus) bool {
		if svc.Health != status.Progressing || svc.Ready >= svc.Desired || IsJob(&svc) {
			return false
		}
		e := v.Services.Ref(state.ServiceKey(stack.Name, svc.Name))
		return e != nil && e.Value.Hold != ""
	})
}

// AppliedProgress returns how far a stack is with its applied release, given its progress toward the newest revision.
func AppliedProgress(p Progress, s *status.StackStatus) Progress {
	p.Revision = s.Outcome.Revision
	if p.Reason.ID == catalog.StackPinned {
		p.Reason = state.Reason{}
	}
	if p.IsHeld() && p.Reason.ID != catalog.ServiceStopped {
		p.Reason = state.Reason{}
		p.endWith(s.Outcome)
	}
	return p
}

// OfService returns the ending of one service's part in the deployment, and why, if the service does not say so itself.
// It is empty while the service rolls out, and while the stack has yet to show that it answers.
func (v Verdict) OfService(stack status.StackStatus, svc status.ServiceStatus) (Ending, state.Reason) {
	isLeftOut := func(s status.ServiceStatus) bool {
		return s.Reason.ID == catalog.ReasonPrune || s.IsUndoneEarlier
	}
	if isLeftOut(svc) { // its own failures belong to earlier revisions
		svc = status.ServiceStatus{Name: svc.Name, Step: state.StepDone}
	}
	stack.Services = slices.DeleteFunc(slices.Clone(stack.Services), isLeftOut)
	awaitsData := v.End == EndStalled && v.Reason.Is(catalog.ClassData)
	isHeldWithStack := isRollingOut(svc) && !slices.ContainsFunc(stack.Services, hasOwnFailure)
	switch {
	case svc.Step == state.StepPaused:
		return EndStalled, state.Reason{}
	case awaitsData && (v.Reason.Cause.Service == svc.Name || isHeldWithStack):
		return EndStalled, v.Reason
	case isRollingOut(svc):
		return "", state.Reason{}
	case v.End == "" && (stack.Outcome.To.Commit != "" || !slices.ContainsFunc(stack.Services, isRollingOut)):
		return "", v.Reason
	case v.End == EndStalled && v.Reason.Is(catalog.ClassNoAnswer):
		return EndStalled, v.Reason
	case svc.Bad.Commit != "":
		return EndRolledBack, state.Reason{}
	case (v.End == EndStalled || v.End == EndRolledBack) && !slices.ContainsFunc(stack.Services, hasOwnFailure):
		return v.End, v.Reason
	}
	return EndDeployed, state.Reason{}
}

func isRollingOut(s status.ServiceStatus) bool {
	return s.Step != state.StepDone && s.Reason.ID != catalog.ServiceStopped
}

func hasOwnFailure(s status.ServiceStatus) bool {
	return s.Step == state.StepPaused || s.Bad.Commit != ""
}

// IsHeld reports whether the stack does not follow its source.
func (p Progress) IsHeld() bool {
	switch p.End {
	case EndFailed, EndSuspended, EndPinned:
		return true
	case EndBlocked:
		return !p.Reason.Is(catalog.ClassStep)
	}
	return false
}

// Deployment is an entry of a stack's history, as its consumers report it.
type Deployment struct {
	state.Outcome
	Progress Progress
}

// DeploymentsOf returns the deployments of a stack, newest first.
func DeploymentsOf(s state.Stack) (all []Deployment) {
	for _, o := range deployment.All(s) {
		p := Progress{Stack: s.Name, Revision: o.Revision}
		p.endWith(o)
		all = append(all, Deployment{o, p})
	}
	return all
}
