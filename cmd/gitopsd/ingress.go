package main

import (
	"path/filepath"

	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/network/ingress"
	"github.com/gitopsd/gitopsd/cluster/routing"
)

const letsEncrypt = "https://acme-v02.api.letsencrypt.org/directory"

func (o *options) ingressSupervisor() *ingress.Supervisor {
	return &ingress.Supervisor{
		Program: filepath.Join(filepath.Dir(o.keeper), ingress.ProgramName),
		RunDir:  filepath.Join(o.runDir, "ingress"),
		LogDir:  filepath.Join(o.dataDir, "ingress"),
	}
}

func (d *daemon) ingressFeature(node *cluster.Node) feature.Feature {
	d.ingressUI.daemon = d
	return routing.NewWithUI(node.Host(), d.opts.ingressSupervisor(), letsEncrypt, &d.ingressUI)
}
