package main

import (
	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/feature/usage"
)

func (d *daemon) usageFeature(node *cluster.Node) feature.Feature {
	return usage.New(node.Host(), d.opts.dataDir)
}
