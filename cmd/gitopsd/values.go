package main

import (
	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/values"
)

func (d *daemon) valuesFeature(node *cluster.Node) feature.Feature {
	return values.NewForCluster(node.Host(), d.opts.cluster)
}
