package decide

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/network/subnets"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file takes all tasks off a network whose settings change. The next task then creates it as declared.

// findVacatedNetworks returns the networks that the stack's deployment is about to recreate.
func (s *stackRun) findVacatedNetworks() []subnets.Change {
	if !deployment.IsOpen(&s.next) || s.awaitsSnapshot {
		return nil
	}
	return slices.DeleteFunc(subnets.Find(s.v, &s.next), func(c subnets.Change) bool { return !c.IsDue })
}

// networkHolds returns a hold for each of those networks that a service is on, or would join.
func (s *stackRun) networkHolds(service string, target *manifest.Service) (holds []state.Hold) {
	for _, c := range s.vacated {
		joins := func(at manifest.Attachment) bool { return at.Network == c.Name }
		if slices.Contains(c.Services, service) || slices.ContainsFunc(target.Networks, joins) {
			holds = append(holds, state.Hold{Reason: c.Explain()})
		}
	}
	return holds
}

// blocksNetwork reports whether a task has an address on a network that is to get other settings.
func (s *stackRun) blocksNetwork(t *state.Task) bool {
	isAttached := func(c subnets.Change) bool { return t.Addrs[c.Name] != "" }
	for _, name := range state.Keys(t.Addrs) {
		for _, owner := range s.ix.wants().declared[name] {
			if slices.ContainsFunc(subnets.Find(s.v, lookup.Stack(s.v, owner.Name)), isAttached) {
				return true
			}
		}
	}
	return false
}

// findFailureOnNewNetwork finds a service that has failed on a recreated network. Its last working version may need the
// old addresses.
func (s *stackRun) findFailureOnNewNetwork(change.Deployment, *answers.Result) *state.Reason {
	if !deployment.IsOpen(&s.next) {
		return nil
	}
	for _, name := range s.names {
		svc := s.plannedService(name)
		isStuck := deployment.HasFailed(svc) || isPausedForPlacement(svc)
		if !s.hasJustFailed(name) && (!isStuck || svc.Stable != svc.Target) {
			continue
		}
		target := s.v.ServiceSpec(svc.Target)
		if !target.Job() && target.Update.FailureAction != manifest.ActionPause && subnets.WasRecreated(s.v, &s.next, target) {
			return deployment.StackRollbackReason(name, cmp.Or(svc.BadReason, svc.Reason))
		}
	}
	return nil
}
