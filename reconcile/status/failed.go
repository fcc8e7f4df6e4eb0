package status

import (
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file names the services that have failed in a deployment, wherever the promotion of another one is offered.

// addFailedServices sets [ServiceStatus.HasJustFailed], and adds those services to the reasons of waiting rollouts.
func (st *StackStatus) addFailedServices(v *state.View, s *state.Stack, rel *state.Release) {
	if deployment.HasEnded(s) {
		return
	}
	for i := range st.Services {
		one := &st.Services[i]
		svc := lookup.Service(v, state.ServiceKey(s.Name, one.Name))
		isRolledBack := svc.Bad == rel.Services[one.Name] && !svc.Along && !one.IsUndoneEarlier
		one.HasJustFailed = (isRolledBack || deployment.HasFailed(svc)) && !deployment.IsFailureHook(rel, one.Name)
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
		case !svc.HasJustFailed:
		case svc.Step == state.StepPaused:
			parts = append(parts, svc.Name+" has failed")
		default:
			parts = append(parts, svc.Name+" was rolled back")
		}
	}
	return state.ListSome(parts)
}
