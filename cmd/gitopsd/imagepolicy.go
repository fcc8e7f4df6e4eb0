package main

import (
	"path/filepath"

	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/feature/imagepolicy"
	"github.com/gitopsd/gitopsd/cluster/feature/processwatch"
)

func (d *daemon) imagePolicyFeature(node *cluster.Node) feature.Feature {
	return imagepolicy.New(node.Host(), imagepolicy.Config{
		Runtime: d.runtime, Dir: filepath.Join(d.opts.dataDir, "image-policy"), RunDir: d.opts.runDir,
	})
}

func (d *daemon) processWatchFeature(node *cluster.Node) feature.Feature {
	return processwatch.New(node.Host(), processwatch.Config{
		CgroupParent: d.workerConfig().CgroupParent, ExecOrigin: d.runtime.ExecOrigin,
	})
}
