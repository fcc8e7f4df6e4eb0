package main

import (
	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/feature/diskspace"
)

func (d *daemon) diskSpaceFeature(node *cluster.Node) feature.Feature {
	dirs := d.workerConfig()
	return diskspace.New(node.Host(), diskspace.Config{
		Store: d.runtime, History: d.opts.imageHistory,
		DataDir: d.opts.dataDir, DataRoot: dirs.DataRoot, LogDir: dirs.LogDir,
	})
}
