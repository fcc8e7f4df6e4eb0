// Package feature is the contract between a node and the parts of the agent that build on it.
//
// A feature package takes a [Host] and returns a [Feature]: its controllers, operations, routes,
// metrics and status notices. gitopsd adds it to the node before the node runs. A feature keeps
// settings and status in [state.Records] and credentials in sealed secrets.
package feature

import (
	"context"
	"log/slog"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Host is what a node offers to features.
type Host struct {
	control.State
	ID      string // of this node
	Backend api.Backend
	Fresh   api.Fresh
	Live    api.Live
	Planner api.Planner
	Peers   peer.Set
	Secrets *sealedvalues.Store
	Blobs   *blob.Store
	Worker  *worker.Worker
	Logger  *slog.Logger
	// PreviousResult returns the result of a request that was already applied.
	PreviousResult func(api.Operation) (api.Result, bool)
	// Features returns all features of the node, once it runs.
	Features func() []Feature
}

// Feature is what a feature adds to a node. Every field is optional.
type Feature struct {
	// Controllers on the leader wait while a restore or old nodes pause the cluster.
	Controllers []control.Controller
	Operations  []Operation
	// Checks run before the handler of every operation, also of other features.
	Checks  []Check
	Routes  []api.Route
	Metrics func(api.Emit)
	// Notices returns the feature's problems. Each becomes an [api.Concern]. It must not block.
	Notices func(*state.View) []api.Notice
	// Announce tells operators at once why the leader runs no controllers. It must not write to the log.
	Announce func(ctx context.Context, title string, why state.Reason)
	// AmendNode may alter a drain, pause, resume or label change before it is committed. It runs in the
	// decision loop and must not block.
	AmendNode func(*state.View, *NodeChange) error
	// GuardVolume may refuse to forget or delete a volume. It runs in the decision loop and must not block.
	GuardVolume func(*state.View, api.Operation) error
}

// NodeChange is an operation on a node that is about to be committed.
type NodeChange struct {
	Operation api.Operation
	ID        string
	Next      state.Node
	Message   string
	Also      state.Item // committed atomically with Next
}
