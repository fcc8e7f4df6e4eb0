package taskops

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// stopJoined stops the containers of a joined service. The tasks that they run in continue.
func stopJoined(ctx context.Context, r feature.Request, host *manifest.Service) (api.Result, error) {
	v, key := r.Leader.View(), state.ServiceKey(r.Stack, r.Service)
	if err := converge.CheckJoined(r.Stack, host, r.Service); err != nil {
		return api.Result{}, api.Conflictf("%v", err)
	}
	why := ""
	if r.Reason != "" {
		why = " (" + r.Reason + ")"
	}
	e, _ := converge.JoinedRequests.Get(v, key)
	e.Value.Stopped, e.Value.Why = true, "stopped by "+r.Actor+why
	return r.Commit(ctx, "stopped "+key+why, converge.JoinedRequests.Put(key, e.Version, e.Value))
}

// startJoined returns the changes that start a stopped joined service, or all of a stack if service is empty.
func startJoined(v *state.View, stack, service string) (changes []state.Change) {
	for key, e := range converge.JoinedRequests.Below(v, stack+"/") {
		if e.Value.Stopped && (service == "" || key == state.ServiceKey(stack, service)) {
			next := converge.JoinedRequest{Restart: e.Value.Restart + 1}
			changes = append(changes, converge.JoinedRequests.Put(key, e.Version, next))
		}
	}
	return changes
}
