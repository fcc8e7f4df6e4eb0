package main

import (
	"path/filepath"

	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/feature/address"
	"github.com/gitopsd/gitopsd/cluster/feature/hook"
	"github.com/gitopsd/gitopsd/cluster/network/floating"
)

func (o *options) floatingAddresses() *floating.Machine { return floating.New(o.instance, o.runDir) }

func (d *daemon) addressFeature(node *cluster.Node) feature.Feature {
	return address.New(node.Host(), address.Config{
		Machine:        d.opts.floatingAddresses(),
		CrashGrace:     d.opts.failureTimeout + d.opts.restartGrace,
		FailureTimeout: d.opts.failureTimeout,
		HookState:      hook.State,
	})
}

func (d *daemon) hookFeature(node *cluster.Node) feature.Feature {
	return hook.New(node.Host(), hook.Command{Path: d.opts.hookCommand, Log: filepath.Join(d.opts.dataDir, "hook.log")})
}
