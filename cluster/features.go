package cluster

import (
	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/data/disklook"
	"github.com/gitopsd/gitopsd/cluster/data/writtenfiles"
	"github.com/gitopsd/gitopsd/cluster/deploy/diff"
	"github.com/gitopsd/gitopsd/cluster/deploy/localsource"
	"github.com/gitopsd/gitopsd/cluster/deploy/measure"
	"github.com/gitopsd/gitopsd/cluster/deploy/sitecheck"
	"github.com/gitopsd/gitopsd/cluster/member/membership"
	"github.com/gitopsd/gitopsd/cluster/observe/diskspace"
	"github.com/gitopsd/gitopsd/cluster/observe/logship"
	"github.com/gitopsd/gitopsd/cluster/observe/teams"
	"github.com/gitopsd/gitopsd/cluster/traffic/netpolicy"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Host returns the node's services for features.
func (n *Node) Host() feature.Host {
	return feature.Host{
		State: nodeState{n}, ID: n.cfg.ID, Backend: n, Fresh: n, Live: n, Planner: n,
		Peers: n.peers, Secrets: n.secrets, Blobs: n.cfg.Blobs, Worker: n.worker, Logger: n.log,
		PreviousResult: n.previousResult, Features: func() []feature.Feature { return n.features },
	}
}

// Meter returns what measures tasks for rollouts and autoscaling.
func (n *Node) Meter() *measure.Meter { return n.meter }

// BuiltinFeatures returns the features that need only a [feature.Host], for [Node.Add]. List a new feature here, so
// that its package can be internal.
func (n *Node) BuiltinFeatures() []feature.Feature {
	host := n.Host()
	return []feature.Feature{
		logship.New(host),
		netpolicy.New(host),
		diff.New(host),
		disklook.New(host),
		sitecheck.New(host),
		writtenfiles.New(host),
		n.policyFeature(),
		n.pollFeature(),
		localsource.New(host),
		{Operations: []feature.Operation{feature.On(api.LeadNode, n.leadNode)}},
		teams.New(host, diskspace.VolumeSizes(host)),
	}
}

// Add installs features and returns their routes for [api.Config]. Call it before [Node.Run].
func (n *Node) Add(features ...feature.Feature) (routes []api.Route) {
	n.features = append(n.features, features...)
	for _, f := range features {
		routes = append(routes, f.Routes...)
	}
	return routes
}

// Metrics reports the metrics of all features. See [api.MetricReporter].
func (n *Node) Metrics(emit api.Emit) {
	for _, f := range n.features {
		if f.Metrics != nil {
			f.Metrics(emit)
		}
	}
}

// Notices returns the notices of all features. See [api.NoticeReporter].
func (n *Node) Notices(v *state.View) (notices []api.Notice) {
	for _, f := range n.features {
		if f.Notices != nil {
			notices = append(notices, f.Notices(v)...)
		}
	}
	notices = append(notices, n.unreadable.notices(v)...)
	notices = append(notices, overcommittedNodes(v)...)
	if pool := n.member.Gossip(); pool != nil {
		notices = append(notices, stoppedAgents(v, membership.Liveness(pool.Members(), nil, n.cfg.Now()))...)
	}
	return notices
}
