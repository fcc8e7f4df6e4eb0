package main

import (
	"path/filepath"

	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/feature"
	taskidentity "github.com/gitopsd/gitopsd/cluster/feature/identity"
	"github.com/gitopsd/gitopsd/cluster/feature/stores"
)

func (d *daemon) storesFeature(node *cluster.Node) feature.Feature {
	log := filepath.Join(d.opts.dataDir, "store.log")
	return stores.New(node.Host(), stores.Command{Path: d.opts.storeCommand, Log: log})
}

func identityFeature(node *cluster.Node) feature.Feature { return taskidentity.New(node.Host()) }
