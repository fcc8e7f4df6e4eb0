package main

import (
	"path/filepath"

	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/builder"
	"github.com/gitopsd/gitopsd/cluster/feature"
)

func (o *options) buildPaths() builder.Config {
	return builder.Config{Dir: filepath.Join(o.dataDir, "build"), RunDir: o.runDir, CgroupParent: "/" + o.namespace()}
}

func (d *daemon) buildFeature(node *cluster.Node) feature.Feature {
	config := d.opts.buildPaths()
	config.Images, config.Network = d.runtime, d.nets
	return builder.New(node.Host(), config)
}

// removeBuildLeftovers removes what remains of a build during which the agent was killed.
func (o *options) removeBuildLeftovers() { builder.Cleanup(o.buildPaths()) }
