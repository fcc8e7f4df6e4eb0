// Package memberops implements the commands for nodes, join and access tokens, the cluster's keys, and the end of a
// restore.
package memberops

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/member/membership"
	"github.com/gitopsd/gitopsd/cluster/member/recovery"
	"github.com/gitopsd/gitopsd/cluster/store"
)

// Config holds the parts of a node that the commands use.
type Config struct {
	Member  *membership.Manager
	Store   *store.Store
	Address string // of the cluster port; empty if the node advertises none
	// PlainHTTP has the hosts that this node contacts without TLS. A joining node needs the same.
	PlainHTTP []string
	// Resumer returns the resumer of a term.
	Resumer func(control.Leader) *recovery.Resumer
}

type commands struct {
	feature.Host
	Config
}

// Commands returns the commands as a feature.
func Commands(host feature.Host, cfg Config) feature.Feature {
	c := commands{host, cfg}
	return feature.Feature{Operations: []feature.Operation{
		feature.InLoop(api.OpNodeDrain, c.updateNode),
		feature.InLoop(api.OpNodePause, c.updateNode),
		feature.InLoop(api.OpNodeResume, c.updateNode),
		feature.InLoop(api.OpNodeLabel, c.updateNode),
		feature.InLoop(api.OpNodeConfirmGone, c.confirmGone),
		feature.InLoop(api.OpNodeRemove, c.commitChange((*membership.Leader).RemoveNode)),
		feature.On(api.LeadNode, c.leadNode),

		feature.InLoop(api.OpAccessCreate, c.changeAccess),
		feature.InLoop(api.OpAccessRemove, c.changeAccess),
		feature.Once(api.OpTokenCreate, c.createToken),
		feature.InLoop(api.OpTokenRemove, c.commitChange((*membership.Leader).RemoveToken)),
		feature.InLoop(api.OpRotate, c.commitChange((*membership.Leader).Rotate)),

		feature.Once(api.OpRestoreApprove, c.approveRestore),
	}}
}

// commitChange returns a handler that commits a change prepared by package membership.
func (c commands) commitChange(
	prepare func(*membership.Leader, context.Context, api.Operation) (membership.Change, error),
) feature.Handler {
	return func(ctx context.Context, r feature.Request) (api.Result, error) {
		change, err := prepare(c.leader(r), ctx, r.Operation)
		if err != nil {
			return api.Result{}, err
		}
		return r.Commit(ctx, change.Message, change.Item...)
	}
}

func (c commands) leader(r feature.Request) *membership.Leader {
	return &membership.Leader{Manager: c.Member, Leader: r.Leader}
}
