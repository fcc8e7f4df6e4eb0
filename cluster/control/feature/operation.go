package feature

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Handler executes an operation on the leader.
type Handler func(context.Context, Request) (api.Result, error)

// Operation handles one kind of operation. Create it with [On], [InLoop] or [Once].
type Operation struct {
	Kind   api.OperationKind
	Handle Handler
}

// On returns the operation that calls handle with the decoded payload of an action. Such handlers run concurrently,
// outside the decision loop. One that returns [control.ErrConflict] is called again.
func On[P any](action api.Action[P], handle func(context.Context, Request, P) (api.Result, error)) Operation {
	return Once(action.Kind, func(ctx context.Context, r Request) (api.Result, error) {
		payload, err := action.Payload(r.Operation)
		if err != nil {
			return api.Result{}, err
		}
		return r.retry(ctx, func(ctx context.Context, r Request) (api.Result, error) { return handle(ctx, r, payload) })
	})
}

// InLoop returns the operation that runs its whole handler through [Request.InLoop].
func InLoop(kind api.OperationKind, handle Handler) Operation {
	return Once(kind, func(ctx context.Context, r Request) (api.Result, error) { return r.InLoop(ctx, handle) })
}

// Once returns an operation whose handler runs outside the decision loop, and is not called again after a conflict.
// It is for handlers with several steps, which call [Request.InLoop] for some of them.
func Once(kind api.OperationKind, handle Handler) Operation {
	return Operation{Kind: kind, Handle: handle}
}

// Check may refuse an operation before its handler runs. It runs outside the decision loop, and may run twice.
type Check func(context.Context, api.Operation) error

// Before returns the check that calls check with the decoded payload of an action, and passes other operations.
func Before[P any](action api.Action[P], check func(context.Context, api.Operation, P) error) Check {
	return func(ctx context.Context, op api.Operation) error {
		if op.Kind != action.Kind {
			return nil
		}
		payload, err := action.Payload(op)
		if err != nil {
			return err
		}
		return check(ctx, op, payload)
	}
}

// Request is an authorized, valid operation on the leader.
type Request struct {
	api.Operation
	Leader control.Leader
	// Write passes the policy gate, and then applies the items, once per request ID. Handlers call [Request.Commit].
	Write func(context.Context, Write) (api.Result, error)
}

// Write is the effect of an operation. Its first item is atomic with its audit event.
type Write struct {
	Operation api.Operation
	Revision  manifest.Revision
	Message   string
	Items     []state.Item
}

// AuditEvent returns the event that records the write.
func (w Write) AuditEvent(now time.Time) state.Event {
	op := w.Operation
	return state.Event{Time: now.UTC(), Kind: string(op.Kind), Source: op.Source, Stack: op.Stack,
		Service: op.Service, Task: op.Task, Revision: w.Revision, Actor: op.Actor, From: op.From,
		Reason: state.Reason{ID: control.ReasonByOperator, Message: w.Message}}
}

// Commit applies the changes atomically with an audit event, which names the source, stack, service and task of r.
func (r Request) Commit(ctx context.Context, message string, changes ...state.Change) (api.Result, error) {
	return r.CommitItems(ctx, manifest.Revision{}, message, changes)
}

// CommitItems is [Request.Commit] for any number of items, and for an event that names a revision.
func (r Request) CommitItems(
	ctx context.Context, rev manifest.Revision, message string, items ...state.Item,
) (api.Result, error) {
	return r.Write(ctx, Write{Operation: r.Operation, Revision: rev, Message: message, Items: items})
}

// InLoop runs a handler in the decision loop, and calls it again after [control.ErrConflict]. The handler may outlive
// ctx.
func (r Request) InLoop(ctx context.Context, handle Handler) (res api.Result, err error) {
	done := make(chan api.Result, 1)
	err = r.Leader.Do(ctx, func() error {
		res, err := r.retry(ctx, handle)
		done <- res
		return err
	})
	select {
	case res = <-done:
	default:
	}
	return res, err
}

func (r Request) retry(ctx context.Context, handle Handler) (api.Result, error) {
	for range control.MaxAttempts {
		if err := r.CheckPrecondition(r.Leader.View()); err != nil { // the state may have changed since the request arrived
			return api.Result{}, err
		}
		res, err := handle(ctx, r)
		if !errors.Is(err, control.ErrConflict) {
			return res, err
		}
		r.ID += "+" // the conflict is recorded under the old ID, and a resent request repeats the same sequence
	}
	return api.Result{}, api.Conflictf("%s: conflict with concurrent updates; try again", r.Kind)
}

// OriginalID returns the request ID as the client sent it, and as it looks for it.
func (r Request) OriginalID() string { return strings.TrimRight(r.ID, "+") }

// IsUnavailable reports whether an error comes from a missing or failing leader rather than from
// the request.
func IsUnavailable(err error) bool {
	kind := api.KindOf(err)
	noLeader := kind == api.NoQuorum || errors.Is(err, store.ErrNoQuorum) || errors.Is(err, store.ErrNotLeader)
	resultLost := kind == api.Unknown || errors.Is(err, store.ErrUnknown)
	return noLeader || resultLost || errors.Is(err, store.ErrStorage)
}
