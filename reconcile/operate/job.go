package operate

import (
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// RunJob returns the change that runs a job now, and a message for the user. The new tasks carry
// the request ID. A schedule is not affected. The other jobs of its gang run too.
func RunJob(
	v *state.View, stack, service, request string, why state.Reason, now time.Time,
) (state.Item, string, error) {
	item, message, err := runOneJob(v, stack, service, request, why, now)
	gangOf := func(svc state.Service) string { return v.ServiceSpec(svc.Target).JobLimit.Gang }
	own, _ := v.Services.Get(state.ServiceKey(stack, service))
	for key, e := range v.Services.Below(stack + "/") {
		if name := key[len(stack)+1:]; err == nil && name != service && gangOf(e.Value) != "" && gangOf(e.Value) == gangOf(own.Value) {
			var more state.Item
			more, _, err = runOneJob(v, stack, name, request, why, now)
			item, message = append(item, more...), "gang "+gangOf(e.Value)+" of "+stack+" is starting"
		}
	}
	if err != nil {
		return nil, "", err
	}
	return item, message, nil
}

func runOneJob(
	v *state.View, stack, service, request string, why state.Reason, now time.Time,
) (state.Item, string, error) {
	key := state.ServiceKey(stack, service)
	e, _ := v.Services.Get(key)
	spec, known := v.Specs.Get(e.Value.Target)
	target, next := &spec.Value.Service, e.Value
	switch {
	case !known || next.Removing:
		return nil, "", fmt.Errorf("%s is not deployed", key)
	case v.IsEjected(stack):
		return nil, "", fmt.Errorf("%s was ejected; run its job under Docker", stack)
	case !target.Job():
		return nil, "", fmt.Errorf("%s is not a job: run `gitopsctl restart %s` to replace its tasks", key, key)
	case next.Asked != nil && target.Schedule != nil:
		return nil, "", fmt.Errorf("a run of %s is already waiting to start", key)
	}
	requestRun(&next, target, request, why, now)
	for id, t := range v.TasksOf(state.ServiceKey(stack, service)) {
		goesOn := !lookup.Report(v, id).HasEnded() && t.Value.Desired != state.DesiredStop
		forbidden := target.Schedule == nil || target.Schedule.Concurrency == manifest.ConcurrencyForbid
		if n, _ := v.Nodes.Get(t.Value.Node); goesOn && n.Value.Gone == nil && forbidden {
			return nil, "", fmt.Errorf("%s is still running: wait for it to finish before running %s again", id, key)
		}
	}
	return state.Item{state.Put(key, e.Version, next)}, key + " is starting", nil
}

func requestRun(svc *state.Service, target *manifest.Service, request string, why state.Reason, now time.Time) {
	svc.Asked = &state.Asked{Request: request, Why: why}
	if target.Schedule == nil {
		deployment.Restart(svc, now)
	}
}
