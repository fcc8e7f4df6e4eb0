package main

import (
	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/feature"
	"github.com/gitopsd/gitopsd/cluster/pullrequest"
	"github.com/gitopsd/gitopsd/cluster/writeback"
)

func (d *daemon) pullRequests(node *cluster.Node) feature.Feature {
	d.webhook.SetReviews(d.reviews)
	return pullrequest.New(node.Host(), d.reviews, d.opts.cluster)
}

func (d *daemon) writeBack(*cluster.Node) feature.Feature { return writeback.New(d.reviews, d.runtime) }
