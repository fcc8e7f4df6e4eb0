package main

import (
	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/values"
)

func valuesFeature(node *cluster.Node) feature.Feature { return values.New(node.Host()) }
