package main

import (
	"path/filepath"

	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/feature/selfcheck"
)

func (d *daemon) selfCheckFeature(node *cluster.Node) feature.Feature {
	data := d.opts.dataDir
	return selfcheck.New(node.Host(), selfcheck.Config{
		Dirs:     []string{data, filepath.Join(data, "log"), filepath.Join(data, "logs"), d.config.Record.DataRoot},
		LogFault: d.config.Store.Fault,
	})
}
