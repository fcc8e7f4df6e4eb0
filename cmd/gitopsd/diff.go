package main

import (
	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/feature/diff"
)

func diffFeature(node *cluster.Node) feature.Feature { return diff.New(node.Host()) }
