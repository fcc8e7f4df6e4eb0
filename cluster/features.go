package cluster

import (
	"context"
	"errors"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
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

// handlerFor returns the built-in or feature handler of an operation kind, or nil.
func (n *Node) handlerFor(kind api.OperationKind) handler {
	for _, f := range n.features {
		for _, o := range f.Operations {
			if o.Kind == kind {
				return func(n *Node, ctx context.Context, op api.Operation) (api.Result, error) {
					return n.operateFeature(ctx, op, o)
				}
			}
		}
	}
	return handlers[kind]
}

func (n *Node) operateFeature(ctx context.Context, op api.Operation, o feature.Operation) (api.Result, error) {
	var l *leader
	if err := n.runInLeaderLoop(ctx, func(current *leader) error { l = current; return nil }); err != nil {
		return api.Result{}, err
	}
	if n.View().Readable(n.cfg.ID) < state.RecordsFormat {
		return api.Result{}, errOldNodes
	}
	commit := func(ctx context.Context, message string, changes ...state.Change) (api.Result, error) {
		return l.commit(ctx, op, message, changes)
	}
	for range control.MaxAttempts {
		res, err := o.Handle(ctx, feature.Request{Operation: op, Leader: l, Commit: commit})
		if !errors.Is(err, control.ErrConflict) {
			return res, err
		}
		op.ID += "+" // as in operateInLoop
	}
	return api.Result{}, api.Conflictf("%s: conflict with concurrent updates; try again", op.Kind)
}

var errOldNodes = api.Conflictf("some nodes do not support this feature; upgrade gitopsd on all nodes")
