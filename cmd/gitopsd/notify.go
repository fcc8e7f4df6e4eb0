package main

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/notify"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func (d *daemon) notifyFeature(node *cluster.Node) feature.Feature {
	host := node.Host()
	commit := func(ctx context.Context, source state.Source, id string) (api.CommitInfo, string) {
		return d.sources.DescribeCommit(ctx, host, source, id)
	}
	return notify.NewWithDetails(host, d.opts.cluster, notify.Details{Commit: commit, UI: d.publicUI})
}
