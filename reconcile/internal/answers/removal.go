package answers

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// RemovalResult is the result of [CheckRemoval].
type RemovalResult struct {
	Answer
	IsSuspect bool      // a route has begun to fail
	Wake      time.Time // when to check again, or zero
}

// CheckRemoval checks a stack whose services are gone by the routes that were in front of it. began and ended are the
// log times of that removal. The check gives up after [AnswerWatch], because the errors may be intended.
func CheckRemoval(v *state.View, s *state.Stack, frontends []string, began, ended, now time.Time) (r RemovalResult) {
	c := clock{now: now}
	if c.hasPassed(began.Add(AnswerWatch)) {
		return r
	}
	watch := changeWatch
	if isStillCalled(v, s) {
		watch = errorGrace // calls to an address that is gone hang before they fail
	}
	r.IsPending = !c.hasPassed(ended.Add(watch))
	for _, name := range frontends {
		frontend := &v.Stacks.Ref(name).Value
		for _, e := range checkedFaults(v, name) {
			isNew := e.Value.HasAnswered && !e.At.Add(reportDelay-e.Value.Lasted).Before(began)
			hasOwnChange := frontend.Outcome.Kind == "" || frontend.Outcome.Started.After(began)
			if !isNew || hasOwnChange {
				continue
			}
			r.IsSuspect = true
			if e.Value.Lasted >= errorSilence && e.Value.Failed >= minFailedRequests {
				r.Failure = plan.Reasonf(plan.ReasonRouteErrors, "route %s of stack %s began to fail when this stack was removed",
					e.Value.URL, name).Advise("%s", adviseOnRemoval)
			}
			r.IsPending = r.IsPending || !c.hasPassed(e.At.Add(errorSilence))
		}
	}
	r.Wake = c.wake
	return r
}

// isStillCalled reports whether a stack has left without a successor, although another one mentions a name of it.
func isStillCalled(v *state.View, s *state.Stack) bool {
	if s.Ties != nil && len(s.Ties.Awaits) > 0 {
		return false
	}
	var callers []*manifest.Service
	for _, e := range v.Services.All() {
		if !e.Value.Removing {
			callers = append(callers, v.ServiceSpec(e.Value.Target))
		}
	}
	return change.Calls(callers, change.AppliedSpecs(v, s))
}

const adviseOnRemoval = "revert the removal in Git, or correct what still calls it"
