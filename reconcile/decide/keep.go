package decide

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/accept/ties"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps what a commit removes or moves until the stacks that it is tied to are deployed.

// checkTies finds out what the stack's ties allow. A user who has stopped all that it keeps needs none of it.
func (s *stackRun) checkTies() {
	s.next.Delay = state.Reason{}
	isLettingGo := s.next.Ties != nil && len(s.keptNames()) == 0
	s.tie = s.ties.Check(&s.next, isLettingGo)
}

// keptNames lists the services that have left Git and may still be needed, and what the others keep.
func (s *stackRun) keptNames() (names []string) {
	applied := s.ix.applied(s.next)
	for key, e := range s.v.Services.Below(s.name + "/") {
		name := key[len(s.name)+1:]
		isLeaving := change.DepartureOf(&s.next, applied, name).WillBeRemoved() || s.next.Wanted.Removal()
		isStopped := deployment.IsStopped(s.v, s.name, name)
		isServer := !e.Value.Removing && !s.v.ServiceSpec(e.Value.Target).Job()
		if isLeaving && !isStopped && isServer && !change.HasDeployedHeir(s.v, &s.next, e) {
			names = append(names, key)
		}
	}
	return append(names, lookup.Ties(&s.next).Keeps...)
}

// updateTies changes the progress of the stack's ties.
func (s *stackRun) updateTies(update func(*state.Ties)) {
	next := *s.next.Ties
	update(&next)
	s.next.Ties = &next
}

// letGo reports whether the stack may give up what it keeps, given that all its services are deployed. It does so
// only after its own routes have been checked, because other stacks may still make it roll back.
func (s *stackRun) letGo() (mayPrune, hasBegun bool) {
	if !change.IsKeeping(&s.next) || s.next.Outcome.Kind == state.Deployed {
		return true, false
	}
	t := s.next.Ties
	isAlone := len(t.Awaits)+len(t.Follows) == 0
	if !isAlone && (!t.IsReady || !s.tie.MayRelease) {
		return false, false
	}
	s.updateTies(func(t *state.Ties) { t.IsReleased = true })
	return true, len(t.Keeps) > 0
}

// resultOfTies returns the state of a deployment whose own part has succeeded.
func (s *stackRun) resultOfTies() deployment.Result {
	areTiesOfRemoval := s.next.Wanted.Removal() // a suspension or pin holds it back, and an earlier deployment ends
	isStopped := func(name string) bool { return deployment.IsStopped(s.v, s.name, name) }
	neverLetsGo := slices.ContainsFunc(s.names, isStopped) && len(s.keptNames()) == 0 // nor does it have to
	if (!change.IsKeeping(&s.next) || neverLetsGo) && s.tie.MayEnd || s.next.Outcome.Kind == state.Deployed || areTiesOfRemoval {
		return deployment.Result{Kind: state.Deployed}
	}
	s.updateTies(func(t *state.Ties) { t.IsReady = true })
	if s.tie.Culprit != "" {
		return deployment.Result{Kind: state.Stalled, Why: s.explainTie()}
	}
	if s.tie.Pending != "" {
		s.next.Delay = ties.ExplainWait(s.tie.Pending, s.keptNames())
	}
	deployment.Transition(&s.next.Outcome, deployment.Result{}, s.now.Log)
	return deployment.Result{}
}

// explainTie says why another stack keeps the deployment from ending.
func (s *stackRun) explainTie() state.Reason {
	why := s.ties.Explain(s.tie.Culprit, s.keptNames())
	if stable := s.rollbackRelease(); s.tie.MustReturn && stable != nil {
		if obstacle := s.rollbackObstacle(s.changeSince(stable)); obstacle != "" {
			why.Message = "not rolled back, because " + obstacle + ", although " + why.Message
		}
	}
	return why
}

// keepStack delays the removal of a stack for its ties, and reports whether it does. An approval overrides a stall.
func (s *stackRun) keepStack() bool {
	st := &s.next
	if st.Ties == nil || len(st.Ties.Awaits) == 0 || s.dry != nil {
		return false
	}
	isOverridden := st.Ties.IsReady && st.Approved == st.Wanted.Approval()
	st.Approved = ""
	s.updateTies(func(t *state.Ties) { t.IsReady = true })
	s.checkTies()
	switch {
	case isOverridden, s.tie.MayRelease:
		return false
	case s.tie.Culprit == "":
		st.Waits = nil
		st.Delay = ties.ExplainWait(s.tie.Pending, []string{s.name})
	default:
		why := s.ties.Explain(s.tie.Culprit, []string{s.name})
		if st.Outcome.Kind == "" { // nothing continues its last deployment
			deployment.Transition(&st.Outcome, deployment.Result{Kind: state.Stalled, Why: why}, s.now.Log)
		}
		if st.Waits == nil || !st.Waits.SameAs(why) {
			st.Waits = &why
			s.addStep(plan.Step{Action: plan.ActWait, Cause: plan.CausePrune, Source: st.Source, Revision: st.Wanted.Revision, Reason: why})
		}
	}
	return true
}

// keepService decides a service that has left Git, but is not removed, or not yet. While it serves, it is healed like
// any other. After it was stopped for a successor, it returns once that has failed and gone.
func (s *stackRun) keepService(name string) {
	key := state.ServiceKey(s.name, name)
	svc := &s.v.Services.Ref(key).Value
	spec := s.ix.spec(svc.Target)
	if s.handedOver[key] || s.preempted[key] {
		return
	}
	isRetained := !s.departureOf(name).WillBeRemoved()
	if isRetained && s.dry == nil && s.handOverData(name) {
		return
	}
	isHeld := len(deployment.HoldsOn(s.v, s.name, name)) > 0 || svc.Hold != ""
	var mayRun bool
	switch {
	case spec == nil || s.dry != nil:
	case change.WasHandedOver(svc):
		hasHeir := s.tie.IsSuccessorGone && change.HasDeployedHeir(s.v, &s.next, *s.v.Services.Ref(key))
		mayRun = s.tie.IsSuccessorGone && !hasHeir && !change.HasHeir(s.v, &s.next, svc)
	case isHeld, len(s.networkHolds(name, spec)) > 0:
		mayRun = true
	case spec.Job(): // its successor may be running the same schedule
		mayRun = change.IsKept(&s.next) && s.tie.IsSuccessorGone
	default:
		mayRun = isRetained && svc.Stable != "" || s.hasServed(name, svc)
	}
	planned := len(s.plan.Items)
	if mayRun {
		run := s.newServiceRun(name)
		run.isKept = true
		run.decideService()
	} else {
		s.deleteStoppedTasks(name)
	}
	if len(s.plan.Items) > planned {
		s.written[key] = true
	}
}

// keptSpec returns the spec that a kept service runs. It may give up an update that was never deployed, unless that may
// have migrated its data.
func (s *stackRun) keptSpec(name string, svc *state.Service) string {
	served := change.StableSpec(s.v, &s.next, name)
	if spec := s.ix.spec(served); !s.givesUpUpdate(name) || spec == nil || spec.Job() || served == svc.Target {
		return svc.Target
	}
	if migration.MigratedSince(s.v, state.ServiceKey(s.name, name), served) != "" {
		return svc.Target
	}
	return served
}

// givesUpUpdate reports whether a kept service cannot stay in the middle of its update: the stacks that it waits for need
// an operator, or it has no task left to serve meanwhile.
func (s *stackRun) givesUpUpdate(name string) bool {
	if s.tie.Culprit != "" {
		return true
	}
	for _, t := range s.v.TasksOf(state.ServiceKey(s.name, name)) {
		if t.Value.Desired == state.DesiredRun && !s.isNodeAbsent(t.Value.Node) {
			return false
		}
	}
	return change.IsKept(&s.next)
}

// hasServed reports whether a service runs a spec that has been deployed, or is to end its update; see keptSpec.
func (s *stackRun) hasServed(name string, svc *state.Service) bool {
	if svc.Stable == svc.Target || svc.Stable != "" && s.givesUpUpdate(name) {
		return true
	}
	return change.StableSpec(s.v, &s.next, name) == svc.Target
}

// keepServices decides all services of a stack that only its ties keep from being removed.
func (s *stackRun) keepServices() {
	order, _ := s.orderServices(&s.release, s.names)
	for key := range s.v.Services.Below(s.name + "/") {
		if name := key[len(s.name)+1:]; !slices.Contains(order, name) {
			order = append(order, name)
		}
	}
	for _, name := range order {
		if e := s.v.Services.Ref(state.ServiceKey(s.name, name)); e != nil && !e.Value.Removing {
			s.keepService(name)
		}
	}
}

// trackFormer records the spec whose ports, routes and aliases the service holds in addition to those of its target.
func (s *serviceRun) trackFormer(svc *state.Service, target *manifest.Service) {
	svc.Former = ""
	if s.next.Ties == nil {
		return
	}
	if old := change.StableSpec(s.v, &s.next, s.service); !change.FormerOf(&s.next, s.ix.spec(old), target).IsEmpty() {
		svc.Former = old
	}
}

// dropTies forgets the ties of a deployment that has ended.
func (s *stackRun) dropTies() {
	st := &s.next
	if st.Outcome.Kind == state.Deployed && st.Pinned == nil && st.Applied.Release == st.Wanted.Release {
		st.Ties = nil
	}
}
