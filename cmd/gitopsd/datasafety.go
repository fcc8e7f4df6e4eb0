package main

import (
	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/feature/datasafety"
)

func dataSafetyFeature(node *cluster.Node) feature.Feature { return datasafety.New(node.Host()) }

func (d *daemon) volumeIdentityFeature(node *cluster.Node) feature.Feature {
	return datasafety.NewIdentities(node.Host(), d.config.Record.DataRoot)
}
