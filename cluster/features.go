package cluster

import (
	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/data/datasafety"
	"github.com/gitopsd/gitopsd/cluster/deploy/deployops"
	"github.com/gitopsd/gitopsd/cluster/deploy/measure"
	"github.com/gitopsd/gitopsd/cluster/member/memberops"
	"github.com/gitopsd/gitopsd/cluster/member/membership"
	"github.com/gitopsd/gitopsd/cluster/secrets/secretops"
	"github.com/gitopsd/gitopsd/cluster/tasks/oneoff"
	"github.com/gitopsd/gitopsd/cluster/tasks/taskops"
	"github.com/gitopsd/gitopsd/cluster/traffic/netpolicy"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Host returns the node's services for features.
func (n *Node) Host() feature.Host {
	return feature.Host{
		State: nodeState{n}, ID: n.cfg.ID, Backend: n, Fresh: n, Live: &n.live, Planner: n.planner,
		Peers: n.peers, Secrets: n.secrets, Blobs: n.cfg.Blobs, Worker: n.worker, Logger: n.log,
		PreviousResult: n.previousResult, Features: func() []feature.Feature { return n.features },
	}
}

// Meter returns what measures tasks for rollouts and autoscaling.
func (n *Node) Meter() *measure.Meter { return n.meter }

// Member returns what connects the node to the rest of its cluster.
func (n *Node) Member() *membership.Manager { return n.member }

// addCommands adds the features that no node can do without. They handle all of [api.OperationKinds].
func (n *Node) addCommands() {
	host := n.Host()
	n.deploy = deployops.Commands{
		Host: host, Sources: n.cfg.Sources, Reviewer: n.reviewer, Pipeline: pipelineOf,
		OwnPolicy: n.cfg.OwnPolicy, PolicyDir: n.cfg.PolicyDir,
	}
	n.Add(
		n.deploy.Feature(),
		netpolicy.Commands(),
		datasafety.Commands(host),
		memberops.Commands(host, memberops.Config{
			Member: n.member, Store: n.cfg.Store, Address: n.cfg.Record.Port, PlainHTTP: n.cfg.PlainHTTP, Resumer: resumerOf,
		}),
		secretops.Commands(host, pipelineOf),
		taskops.Commands(n.reviewer),
		oneoff.Commands(host, n.reviewer),
	)
}

// Add installs features. Call it before [Node.API] and [Node.Run].
func (n *Node) Add(features ...feature.Feature) { n.features = append(n.features, features...) }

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
