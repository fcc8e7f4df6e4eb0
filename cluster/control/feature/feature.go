// Package feature is the contract between a node and an optional part of the agent.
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
	"github.com/gitopsd/gitopsd/cluster/control/vault"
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
	Secrets *vault.Vault
	Blobs   *blob.Store
	Worker  *worker.Worker
	Logger  *slog.Logger
}

// Feature is what a feature adds to a node. Every field is optional.
type Feature struct {
	// Controllers on the leader wait while a restore or old nodes pause the cluster.
	Controllers []control.Controller
	Operations  []Operation
	Routes      []api.Route
	Metrics     func(api.Emit)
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

// Request is an authorized, valid operation on the leader.
type Request struct {
	api.Operation
	Leader control.Leader
	// Commit applies the changes atomically with an audit event, once per request ID. If the
	// handler returns its [control.ErrConflict], the handler is called again.
	Commit func(ctx context.Context, message string, changes ...state.Change) (api.Result, error)
}

// Operation handles one kind of operation. Handlers run concurrently, outside the decision loop.
type Operation struct {
	Kind   api.OperationKind
	Handle func(context.Context, Request) (api.Result, error)
}

// On returns the operation that calls handle with the decoded payload of an action.
func On[P any](action api.Action[P], handle func(context.Context, Request, P) (api.Result, error)) Operation {
	return Operation{Kind: action.Kind, Handle: func(ctx context.Context, r Request) (api.Result, error) {
		payload, err := action.Payload(r.Operation)
		if err != nil {
			return api.Result{}, err
		}
		return handle(ctx, r, payload)
	}}
}
