package deployops

import (
	"context"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
)

// listPolls asks the leader, which alone polls.
func (c *Commands) listPolls(ctx context.Context, r api.Reader, _ struct{}) (map[string]time.Time, error) {
	local := func(context.Context, struct{}) (map[string]time.Time, error) {
		if pacer, isPaced := c.Sources.(admission.Pacer); isPaced {
			return pacer.NextPolls(), nil
		}
		return map[string]time.Time{}, nil
	}
	polls, err := peer.Call(ctx, c.Peers.Leader(ctx, c.Fresh), api.ListPolls.Call, struct{}{}, local)
	return r.VisiblePolls(polls), err
}
