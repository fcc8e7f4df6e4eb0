package main

import (
	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/feature/diskspace"
	"github.com/gitopsd/gitopsd/cluster/feature/teams"
)

func teamsFeature(node *cluster.Node) feature.Feature {
	return teams.New(node.Host(), diskspace.VolumeSizes(node.Host()))
}
