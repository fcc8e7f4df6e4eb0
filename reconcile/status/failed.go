package status

import (
	"github.com/gitopsd/gitopsd/reconcile/accept/probation"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file names the services that have failed in a deployment, wherever the promotion of another one is offered.

// addFailedServices marks the services that have failed or crashed, and adds those services to the reasons of waiting rollouts.
func (st *StackStatus) addFailedServices(v *state.View, s *state.Stack, rel *state.Release) {
	if deployment.HasEnded(s) {
		return
	}
	for i := range st.Services {
		one := &st.Services[i]
		key := state.ServiceKey(s.Name, one.Name)
		svc := lookup.Service(v, key)
		isRolledBack := svc.Bad == rel.Services[one.Name] && !svc.Along && !one.IsUndoneEarlier
		one.HasJustFailed = (isRolledBack || deployment.HasFailed(svc)) && !deployment.IsFailureHook(rel, one.Name)
		isNew := s.Stable != nil && svc.Target != lookup.ReleaseByHash(v, s.Stable.Release).Services[one.Name]
		one.HasCrashed = isNew && svc.Step == state.StepDone && probation.HasCrashed(v, key, svc)
	}
	failed := st.describeFailedServices()
	for i := range st.Services {
		one := &st.Services[i]
		for _, why := range []*state.Reason{&one.Reason, &one.Canary} {
			if failed != "" && why.Is(catalog.ClassStep) {
				cause, next := why.Split()
				*why = state.Reason{ID: why.ID, Cause: why.Cause, Message: cause + ", but " + failed}.Advise("%s", next)
			}
		}
	}
}

// describeFailedServices returns, for example, "worker was rolled back", or "" if no service has failed.
func (st *StackStatus) describeFailedServices() string {
	var parts []string
	for i := range st.Services {
		switch svc := &st.Services[i]; {
		case !svc.HasJustFailed && svc.HasCrashed:
			parts = append(parts, svc.Name+" has crashed")
		case !svc.HasJustFailed:
		case svc.Step == state.StepPaused:
			parts = append(parts, svc.Name+" has failed")
		default:
			parts = append(parts, svc.Name+" was rolled back")
		}
	}
	return state.ListSome(parts)
}
