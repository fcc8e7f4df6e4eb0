package worker

import (
	"context"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/routes"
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

// reachState is the worker's state for load balancing. The loop owns all fields but unreachable.
type reachState struct {
	balancing    *network.Balancing // last passed to the network
	balancingErr string
	policy       *network.Policy // last passed to the network
	policyErr    string
	ipv6         *network.IPv6 // last passed to the network
	ipv6Err      string
	publishedAt  time.Time
	exposures    exposures
	avoid        []string // node IDs
	unreachable  atomic.Pointer[[]string]

	routed       routes.Index
	proxy        Proxy
	proxyApplied chan struct{} // closed after the next network update
}
