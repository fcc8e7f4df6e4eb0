package scaling

import (
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Reasons of scaling to zero and back.
const (
	ReasonWoken = "autoscale.woken"
)

// CanSleep reports whether a service may be scaled to zero for lack of requests. All its tasks must be ready, because
// sleeping would hide a failure.
func CanSleep(v *state.View, key string) bool {
	e, _ := v.Services.Get(key)
	svc, spec := &e.Value, v.Specs.Ref(e.Value.Target)
	if spec == nil || spec.Value.Service.Sleep == nil || svc.Step != state.StepDone || svc.Removing || svc.Hold != "" {
		return false
	}
	ready := 0
	for id, t := range v.TasksOf(key) {
		if report, _ := v.Reports.Get(id); t.Value.Desired == state.DesiredRun && report.Value.Ready() {
			ready++
		}
	}
	return ready > 0 && ready >= svc.Replicas(&spec.Value.Service)
}

// Sleep plans to scale an idle service to zero.
func Sleep(v *state.View, key string) plan.Plan {
	if !CanSleep(v, key) {
		return plan.Plan{}
	}
	e, _ := v.Services.Get(key)
	e.Value.Asleep = e.Value.Target
	idle := v.Specs.Ref(e.Value.Target).Value.Service.Sleep.Idle.Std()
	return sleepPlan(key, e, plan.Reasonf(catalog.AutoscaleAsleep, "scaled to zero after %s without requests", idle))
}

// Wake plans to restore the tasks of a sleeping service. It also clears the mark that an earlier target left.
func Wake(v *state.View, key string) plan.Plan {
	e, _ := v.Services.Get(key)
	if e.Value.Asleep == "" {
		return plan.Plan{}
	}
	why := plan.Reasonf(ReasonWoken, "woken by a request")
	if !e.Value.IsAsleep() {
		why.Message = "woken by an update"
	}
	e.Value.Asleep = ""
	return sleepPlan(key, e, why)
}

func sleepPlan(key string, e state.Entry[state.Service], why state.Reason) plan.Plan {
	stack, name, _ := strings.Cut(key, "/")
	step := plan.Step{Action: plan.ActScale, Cause: plan.CauseHeal, Stack: stack, Service: name, Revision: e.Value.Revision, Reason: why}
	return plan.Plan{Steps: []plan.Step{step}, Items: []state.Item{{state.Put(key, e.Version, e.Value)}}}
}
