package netpolicy

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Commands returns the commands that turn load balancing on and off.
func Commands() feature.Feature {
	return feature.Feature{Operations: []feature.Operation{
		feature.InLoop(api.OpNetworkEnable, setBalancing),
		feature.InLoop(api.OpNetworkDisable, setBalancing),
	}}
}

// setBalancing turns virtual IPs and the routing mesh on or off for deployed services.
func setBalancing(ctx context.Context, r feature.Request) (api.Result, error) {
	request := operate.Balancing{Stack: r.Stack, Service: r.Service, Enable: r.Kind == api.OpNetworkEnable}
	request.VIPRange = r.Network.VIPRange
	items, message, err := operate.SetBalancing(r.Leader.View(), request)
	if err != nil {
		return api.Result{}, api.Conflictf("%v", err)
	}
	// The services of a large cluster do not fit in one log entry.
	if err := control.ProposeAll(ctx, r.Leader, r.Actor, items); err != nil {
		return api.Result{}, err
	}
	return r.CommitItems(ctx, manifest.Revision{}, message)
}
