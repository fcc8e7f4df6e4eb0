package reach

import (
	"context"
	"net/netip"

	"github.com/gitopsd/gitopsd/cluster/network"
)

// Balancer is an optional extension of [Network] for virtual IPs and the routing mesh.
// cluster/network implements it. Without it, names resolve to task addresses.
type Balancer interface {
	SetBalancing(ctx context.Context, b network.Balancing) error
	// ProbePeers returns the nodes that did not answer one probe. It may block for a few seconds.
	ProbePeers(ctx context.Context) (unreachable []string, err error)
	// Flows lists the current and recent connections to the addresses.
	Flows(ctx context.Context, addrs ...netip.Addr) ([]network.Flow, error)
}

var _ Balancer = (*network.Manager)(nil)
