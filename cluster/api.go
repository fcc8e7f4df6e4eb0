package cluster

import (
	"context"
	"net"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/transfer"
	"github.com/gitopsd/gitopsd/cluster/deploy/deployops"
	"github.com/gitopsd/gitopsd/cluster/deploy/diff"
	"github.com/gitopsd/gitopsd/cluster/deploy/measure"
	"github.com/gitopsd/gitopsd/cluster/member/memberops"
	"github.com/gitopsd/gitopsd/cluster/member/membership"
	"github.com/gitopsd/gitopsd/cluster/observe/logs"
	"github.com/gitopsd/gitopsd/cluster/secrets/values"
	"github.com/gitopsd/gitopsd/cluster/tasks/taskops"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// The API and the features find these by type assertions.
var (
	_ api.Backups           = (*Node)(nil)
	_ api.ConditionReporter = (*Node)(nil)
	_ api.Forecaster        = (*Node)(nil)
	_ api.Fresh             = (*Node)(nil)
	_ api.LocalNode         = (*Node)(nil)
	_ api.MetricReporter    = (*Node)(nil)
	_ api.NodeAuthorizer    = (*Node)(nil)
	_ api.NoticeReporter    = (*Node)(nil)
	_ values.VariableTester = deployops.Planner{}
)

// liveParts implements [api.Live].
type liveParts struct {
	diff.Drifts
	taskops.Containers
	*logs.Reader
	*measure.Meter
}

// peerParts implements [api.Peers].
type peerParts struct {
	*Node
	*transfer.Files
	*transfer.Images
	*measure.Meter
}

// API returns the parts of the node that an [api.Server] serves, with the routes of the features added so far.
func (n *Node) API() api.Config {
	cfg := api.Config{
		Version: n.cfg.Version, Node: n.cfg.ID, Now: n.cfg.Now, Log: n.cfg.Logger,
		Backend: n, Live: n.live, Planner: n.planner, Peers: peerParts{n, n.files, n.images, n.meter},
	}
	for _, f := range n.features {
		cfg.Routes = append(cfg.Routes, f.Routes...)
	}
	return cfg
}

// DrainImpact describes what draining a node stops. See [api.Forecaster].
func (*Node) DrainImpact(v *state.View, node string) []string { return memberops.DrainImpact(v, node) }

// CrowdedServices returns the notes about replicas that share a node. See [api.Forecaster].
func (*Node) CrowdedServices(v *state.View, stack string) []state.Reason {
	return decide.CrowdedServices(v, stack)
}

// ServeBy sets the function that serves the API on the cluster port, normally [api.Server.Serve].
// It must be called before Run if the node has a [Config.Member].
func (n *Node) ServeBy(serve func(context.Context, net.Listener, func(net.Conn) api.Caller) error) {
	n.member.ServeAPI = serve
}

// Backup prepares a backup of the cluster state. It works only on servers. See [api.Backups].
func (n *Node) Backup(ctx context.Context, req api.BackupRequest) (api.Backup, error) {
	b, err := n.recovery.Backup(ctx, req)
	return b, toAPIError(err)
}

// AuthorizeNode checks whether another node may call an API route. See [api.NodeAuthorizer].
func (n *Node) AuthorizeNode(node, pattern string) error {
	return membership.AuthorizeRoute(n.View(), node, pattern)
}
