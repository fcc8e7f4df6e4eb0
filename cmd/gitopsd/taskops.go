package main

import (
	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/adoption"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/taskops"
)

func (d *daemon) taskOperations(node *cluster.Node) feature.Feature { return taskops.New(node.Host()) }

func (d *daemon) adoption(node *cluster.Node) feature.Feature {
	return adoption.New(node.Host(), d.runtime)
}
