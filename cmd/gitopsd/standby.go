package main

import (
	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/feature/standby"
)

func (d *daemon) standbyFeature(node *cluster.Node) feature.Feature {
	return standby.New(node.Host(), d.config.Record.DataRoot)
}
