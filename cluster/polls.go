package cluster

import (
	"context"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/internal/admission"
)

func (n *Node) pollFeature() feature.Feature {
	return feature.Feature{Routes: []api.Route{api.ListPolls.Handle(n.listPolls)}}
}

// listPolls asks the leader, which alone polls.
func (n *Node) listPolls(ctx context.Context, r api.Reader, _ struct{}) (map[string]time.Time, error) {
	polls := map[string]time.Time{}
	leader, err := n.remotePlanner(ctx)
	switch pacer, isPaced := n.cfg.Sources.(admission.Pacer); {
	case err != nil:
	case leader != nil:
		polls, err = api.ListPolls.Call(ctx, leader, struct{}{})
	case isPaced:
		polls = pacer.NextPolls()
	}
	return r.VisiblePolls(polls), err
}
