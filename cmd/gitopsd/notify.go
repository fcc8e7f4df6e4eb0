package main

import (
	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/notify"
)

func (d *daemon) notifyFeature(node *cluster.Node) feature.Feature {
	return notify.New(node.Host(), d.opts.cluster)
}
