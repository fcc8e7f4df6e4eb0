package main

import (
	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/monitor"
)

func (d *daemon) monitorFeature(node *cluster.Node) feature.Feature { return monitor.New(node.Host()) }
