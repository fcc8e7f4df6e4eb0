package main

import (
	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/feature/datasafety"
)

func (d *daemon) foundVolumesFeature(node *cluster.Node) feature.Feature {
	return feature.Feature{Controllers: []control.Controller{datasafety.FoundVolumes(node.Host().ID, d.config.Record.DataRoot)}}
}

func dataSafetyFeature(node *cluster.Node) feature.Feature { return datasafety.New(node.Host()) }

func (d *daemon) volumeIdentityFeature(node *cluster.Node) feature.Feature {
	return datasafety.NewIdentities(node.Host(), d.config.Record.DataRoot)
}
