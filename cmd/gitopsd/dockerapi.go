package main

import (
	"log/slog"
	"path/filepath"

	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/dockerapi"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cmd/internal/supervisor"
)

func (o *options) socketKeeper(log *slog.Logger) *supervisor.Keeper {
	return o.newKeeper("sockets", filepath.Join(o.runDir, "docker"), "sockets", log)
}

func (d *daemon) dockerAPI(node *cluster.Node) feature.Feature {
	keeper := d.opts.socketKeeper(d.log)
	return dockerapi.New(node.Host(), dockerapi.Config{
		HostSocket: filepath.Join(d.opts.runDir, "docker.sock"),
		Dir:        keeper.Input,
		Keeper:     keeper,
		Version:    d.config.Version,
	})
}
