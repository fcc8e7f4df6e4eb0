package cluster

import (
	"context"
	"io"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/member/membership"
	"github.com/gitopsd/gitopsd/reconcile/team"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Backup prepares a backup of the cluster state. It works only on servers. See [api.Backups].
func (n *Node) Backup(ctx context.Context, req api.BackupRequest) (api.Backup, error) {
	b, err := n.recovery.Backup(ctx, req)
	return b, toAPIError(err)
}

// Login returns a registry's login in the format of Docker's config.json, or nil if there is none.
// The caller owns the bytes.
func (n *Node) Login(registry string) ([]byte, error) { return n.secrets.Login(registry) }

// ScopedLogin is like [Node.Login] for the login that only a source or stack has.
func (n *Node) ScopedLogin(registry string, user team.Scope) ([]byte, error) {
	return n.secrets.ScopedLogin(registry, user)
}

// Silent returns the nodes that gossip reports as down while there is no leader. See [api.Fresh].
func (n *Node) Silent() []string { return n.member.Silent() }

// Logs reads task logs from all nodes. See [api.Live].
func (n *Node) Logs(ctx context.Context, q api.LogQuery, line func(api.LogLine) error) error {
	return n.logs.Read(ctx, q, line)
}

// Usage returns the resource usage of a stack's containers. See [api.Live].
func (n *Node) Usage(ctx context.Context, stack string) ([]api.ContainerUse, error) {
	return n.meter.Usage(ctx, stack)
}

// Measure probes a task for a rollout or autoscaling metric. See [api.Peers].
func (n *Node) Measure(ctx context.Context, req api.MeasureRequest) (api.Measurement, error) {
	return n.meter.Measure(ctx, req)
}

// Blob opens a repository file for a peer. See [api.Peers].
func (n *Node) Blob(ctx context.Context, digest string) (io.ReadCloser, error) {
	return n.files.Blob(ctx, digest)
}

// Keep fetches repository files from the servers. See [api.Peers].
func (n *Node) Keep(ctx context.Context, digests []string) error {
	return n.files.Keep(ctx, digests)
}

// Image returns the digest of a local image. See [api.Peers].
func (n *Node) Image(ctx context.Context, ref, platform string) (string, error) {
	return n.images.Image(ctx, ref, platform)
}

// Content opens a manifest or layer of a local image. See [api.Peers].
func (n *Node) Content(ctx context.Context, digest string) (io.ReadCloser, int64, error) {
	return n.images.Content(ctx, digest)
}

// PlanBundle previews a bundle that the caller rendered. See [api.Planner].
func (n *Node) PlanBundle(ctx context.Context, b *manifest.Bundle) (api.Preview, error) {
	return peer.Call(ctx, n.peers.Leader(ctx, n).Long(), peer.Method((*api.Client).PlanBundle), b, n.reviewer.PlanBundle)
}

// PlanRevision previews a ref of a source. See [api.Planner].
func (n *Node) PlanRevision(ctx context.Context, source, ref string) (api.Preview, error) {
	remote := func(ctx context.Context, c *api.Client, ref string) (api.Preview, error) {
		return c.PlanRevision(ctx, source, ref)
	}
	local := func(ctx context.Context, ref string) (api.Preview, error) {
		return n.reviewer.PlanRevision(ctx, source, ref)
	}
	return peer.Call(ctx, n.peers.Leader(ctx, n).Long(), remote, ref, local)
}

// TestSource checks access to a source step by step. See [api.Planner].
func (n *Node) TestSource(ctx context.Context, s api.SourceSpec) (api.SourceReport, error) {
	return peer.Call(ctx, n.peers.Leader(ctx, n).Long(), peer.Method((*api.Client).TestSource), s, n.reviewer.TestSource)
}

// AuthorizeNode checks whether another node may call an API route. See [api.NodeAuthorizer].
func (n *Node) AuthorizeNode(node, pattern string) error {
	return membership.AuthorizeRoute(n.View(), node, pattern)
}

// TryVariables returns the problems that the newest revision of a source has with a set of variables in place of the stored
// one. It works on the leader.
func (n *Node) TryVariables(ctx context.Context, set manifest.VariableSet) ([]manifest.Problem, error) {
	return n.reviewer.TryVariables(ctx, set)
}
