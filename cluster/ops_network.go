package cluster

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/reconcile/operate"
)

// setBalancing turns virtual IPs and the routing mesh on or off for deployed services.
func (l *leader) setBalancing(ctx context.Context, op api.Operation) (api.Result, error) {
	request := operate.Balancing{Stack: op.Stack, Service: op.Service, Enable: op.Kind == api.OpNetworkEnable}
	request.VIPRange = op.Network.VIPRange
	items, message, err := operate.SetBalancing(l.View(), request)
	if err != nil {
		return api.Result{}, api.Conflictf("%v", err)
	}
	// The services of a large cluster do not fit in one log entry.
	if err := control.ProposeAll(ctx, l, op.Actor, items); err != nil {
		return api.Result{}, err
	}
	return l.commit(ctx, op, message)
}
