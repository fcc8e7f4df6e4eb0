package cluster

import (
	"context"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
)

func (n *Node) pollFeature() feature.Feature {
	return feature.Feature{Routes: []api.Route{api.ListPolls.Handle(n.listPolls)}}
}

// listPolls asks the leader, which alone polls.
func (n *Node) listPolls(ctx context.Context, r api.Reader, _ struct{}) (map[string]time.Time, error) {
	local := func(context.Context, struct{}) (map[string]time.Time, error) {
		if pacer, isPaced := n.cfg.Sources.(admission.Pacer); isPaced {
			return pacer.NextPolls(), nil
		}
		return map[string]time.Time{}, nil
	}
	polls, err := peer.Call(ctx, n.peers.Leader(ctx, n), api.ListPolls.Call, struct{}{}, local)
	return r.VisiblePolls(polls), err
}
