package main

import (
	"context"
	"path/filepath"

	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/volumeops"
	"github.com/gitopsd/gitopsd/cmd/internal/preflight"
)

func (d *daemon) volumeFeature(node *cluster.Node) feature.Feature {
	return volumeops.New(node.Host(), volumeops.Config{
		DataRoot: d.config.Record.DataRoot,
		CacheDir: filepath.Join(d.opts.dataDir, "restic-cache"),
		Cluster:  node,
	})
}

// checkRestic only warns, because everything but volume backups works without restic.
func checkRestic(ctx context.Context) preflight.Result {
	version, fix, err := volumeops.CheckRestic(ctx)
	if err != nil {
		message := err.Error() + ", so volumes cannot be backed up"
		return preflight.Result{Check: "backup", Status: preflight.Warn, Message: message, Fix: fix}
	}
	return preflight.Result{Check: "backup", Status: preflight.OK, Message: "restic " + version}
}
