package decide

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/dependency"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file orders a stack's hooks and services. A hook is a job whose spec includes the release
// ([manifest.Service].Release), so it runs once per release. A service that awaits its turn keeps
// its current spec and is still healed.

// turn says whether a service may start its update.
type turn int

const (
	turnNow   turn = iota
	turnWaits      // waiting for a hook or for services
	turnNever      // not in this release
)

// turnOf returns a service's turn. It reads the log, so changes in this plan count from the next
// one.
func (s *stackRun) turnOf(name string) turn { return max(s.turns[name], s.turnAmongHooks(name)) }

func (s *stackRun) turnAmongHooks(name string) turn {
	h := s.release.Stack.Hooks
	switch {
	case s.awaitsSnapshot:
		return turnWaits
	case h == nil || s.dry != nil:
		return turnNow
	case name == h.OnFailure:
		if deployment.HasRolloutFailed(&s.entry.Value) {
			return turnNow
		}
		return turnNever
	case name == h.PostDeploy:
		out := turnNow
		for _, other := range s.names {
			if other != name && other != h.OnFailure && !s.mayIgnore(other, name) {
				out = max(out, s.rolloutResult(other))
			}
		}
		return out
	case h.PreDeploy == "" || slices.Contains(lookup.WithDependencies(s.v, &s.release, h.PreDeploy), name):
		return turnNow
	}
	return s.rolloutResult(h.PreDeploy)
}

// rolloutResult returns turnNow if a service reached the release's spec, and turnNever if it failed
// to.
func (s *stackRun) rolloutResult(name string) turn {
	e, ok := s.v.Services.Get(state.ServiceKey(s.name, name))
	svc, want := &e.Value, s.release.Services[name]
	targeted := ok && svc.Target == want
	switch {
	case ok && svc.Bad == want, targeted && svc.Step == state.StepPaused:
		return turnNever
	case s.turns[name] == turnNever:
		return turnNever
	case targeted && !svc.Removing && svc.Step == state.StepDone:
		t, _ := s.hookResult(name, *svc)
		return t
	}
	return turnWaits
}

// hookResult returns turnWaits while a hook runs, and turnNever with a reason if it failed. It
// returns turnNow otherwise.
func (s *stackRun) hookResult(name string, svc state.Service) (turn, state.Reason) {
	if h := s.release.Stack.Hooks; h == nil || name != h.PreDeploy && name != h.PostDeploy {
		return turnNow, state.Reason{}
	}
	goesOn, failed := dependency.JobProgress(s.v, state.ServiceKey(s.name, name), &svc)
	switch {
	case goesOn:
		return turnWaits, state.Reason{}
	case failed != nil:
		return turnNever, plan.PassOn(catalog.JobFailed, name+" failed: ", *failed)
	}
	return turnNow, state.Reason{}
}

// explainWaitingHook adds to the failure of a chart's first deployment that its post-install hook has not run.
func (s *stackRun) explainWaitingHook(why state.Reason, service string) state.Reason {
	stack := &s.release.Stack
	isInstall := s.next.Stable == nil && len(stack.Charts) > 0
	if h := stack.Hooks; isInstall && h != nil && h.PostDeploy != "" && h.PostDeploy != service && why.ID == catalog.RolloutDeadline {
		return why.Advise("if the pod needs the hook %s, which waits for it, set `disableWait: true` for the stack in gitops.yaml",
			h.PostDeploy)
	}
	return why
}

func (s *stackRun) isFailureHook(name string) bool { return deployment.IsFailureHook(&s.release, name) }

func (s *stackRun) isPostHook(name string) bool {
	hooks := s.release.Stack.Hooks
	return name != "" && hooks != nil && hooks.PostDeploy == name
}
