package decide

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/transition"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
)

// This file has the conditions by which one service counts for the outcome of its stack.

// serviceProgress says how far a service is with the applied release, after this plan.
type serviceProgress struct {
	stack *stackRun
	name  string
	svc   *state.Service // paused if one of its hooks has failed
	turn  turn

	isUnfinished bool
	hasSucceeded bool
	isRolledBack bool
	isDenied     bool // policy keeps it from finishing
}

func (s *stackRun) progressOf(name string) serviceProgress {
	svc, want := s.plannedService(name), s.release.Services[name]
	p := serviceProgress{stack: s, name: name, svc: svc, turn: turnNow}
	isUnstarted := s.isUnstarted(name)
	p.isUnfinished = s.services[name] == nil || svc.Step != state.StepDone
	p.hasSucceeded = svc.Step == state.StepDone && svc.Bad == ""
	p.isRolledBack = svc.Bad != "" && svc.Bad == want
	isHeld := p.isUnfinished && deployment.DenialOfRollout(&s.next, svc).ID != ""
	p.isDenied = isHeld || isUnstarted && deployment.PolicyDenial(&s.next).ID != ""
	switch {
	case isUnstarted && !p.isDenied:
		p.turn = s.turnOf(name)
	case !p.isDenied && s.awaitsHeldDependency(name, svc):
		p.turn = turnNever
	case p.hasSucceeded:
		var why state.Reason
		if p.turn, why = s.hookResult(name, *svc); p.turn == turnNever {
			p.turn = turnNow
			p.svc = new(*svc)
			transition.Pause(p.svc, why)
		}
	}
	return p
}

// isUnstarted reports whether a service has not begun its update to the applied release.
func (s *stackRun) isUnstarted(name string) bool {
	svc := s.plannedService(name)
	return svc.Target != s.release.Services[name] && svc.Bad != s.release.Services[name]
}

// awaitsHeldDependency reports whether a rollout from an earlier commit waits for an update that a failure holds back.
func (s *stackRun) awaitsHeldDependency(name string, svc *state.Service) bool {
	isHeld := func(other string) bool { return s.isUnstarted(other) && s.turnOf(other) == turnNever }
	return svc.Step == state.StepUpdating && slices.ContainsFunc(lookup.WithDependencies(s.v, &s.release, name), isHeld) &&
		s.holdReason(svc, s.v.ServiceSpec(svc.Target)).ID == catalog.ReasonDependsOn
}

func (p *serviceProgress) key() string { return state.ServiceKey(p.stack.name, p.name) }

// isLeftOut reports whether the outcome does not depend on the service.
func (p *serviceProgress) isLeftOut() bool {
	s := p.stack
	staysOld := p.turn == turnNever || p.isRolledBack && p.svc.Step == state.StepDone
	return s.isFailureHook(p.name) || staysOld && s.isUndoneEarlier(p.name)
}

// isReturning reports whether its data is being restored, or it recovers during the stack's rollback.
func (p *serviceProgress) isReturning() bool {
	s := p.stack
	mayUndo := deployment.HasFailed(p.svc) || deployment.IsOpen(&s.next)
	return mayUndo && migration.IsUndoing(s.v, p.key(), p.svc) || s.isRecovering(p.name, p.svc)
}

func (p *serviceProgress) isPaused() bool { return p.turn == turnNow && p.svc.Step == state.StepPaused }

func (p *serviceProgress) lacksNode() bool {
	isStillUnschedulable := p.stack.next.Outcome.Kind == state.Stalled && plan.IsUnschedulable(p.svc.Reason)
	return p.hasSucceeded && (p.svc.Reason.ID == catalog.TaskNodeAwaited || isStillUnschedulable)
}

func (p *serviceProgress) hasFailedReload() bool {
	kind := p.stack.next.Outcome.Kind
	return p.hasSucceeded && (kind == "" || kind == state.Stalled) && p.stack.failedReload(p.name).ID != ""
}

func (p *serviceProgress) isInProgress() bool {
	return p.turn == turnWaits || p.isUnfinished || p.stack.next.Outcome.Kind == "" && p.hasSucceeded && p.stack.awaitsNode(p.name)
}

// attribute returns a copy of the service with a reason that names it.
func (p *serviceProgress) attribute(why state.Reason) *state.Service {
	out := *p.svc
	out.Reason = plan.OfService(p.name, why)
	return &out
}

func (p *serviceProgress) explainPause() *state.Service {
	s := p.stack
	out := p.attribute(migration.ExplainPause(s.v, p.key(), p.svc))
	out.Reason = s.explainWaitingHook(s.explainKeptRename(out.Reason, p.svc), p.name)
	return out
}
