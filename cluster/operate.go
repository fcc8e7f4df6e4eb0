package cluster

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/member/memberops"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

const (
	// failoverTimeout is how long an operation is retried while there is no working leader.
	failoverTimeout = 8 * time.Second
	// minRetryTime applies if the leader has been missing for longer: this machine may have been
	// suspended.
	minRetryTime = 2 * time.Second
)

// Operate executes a user's operation. It retries across a leader change; the request ID ensures
// that it is applied once. See [api.Backend].
func (n *Node) Operate(ctx context.Context, op api.Operation) (api.Result, error) {
	if err := op.Check(); err != nil {
		return api.Result{}, err
	}
	replacesCA := op.Kind == api.OpRotate && op.What == api.RotateAuthority && op.Force
	if replacesCA && api.CallerOf(ctx).Node == "" {
		return memberops.ReplaceCA(ctx, n.Host(), n.member, op, n.operateWithRetry)
	}
	if n.mayOperateLocally(ctx, op) {
		return n.operateOnOwnStack(ctx, op)
	}
	return n.operateWithRetry(ctx, op)
}

func (n *Node) operateWithRetry(ctx context.Context, op api.Operation) (api.Result, error) {
	left, sent := max(failoverTimeout-n.cfg.Store.Age(), minRetryTime), false
	for {
		began := time.Now()
		res, err := n.operateOnce(ctx, op)
		sent = sent || api.KindOf(err) == api.Unknown || errors.Is(err, store.ErrUnknown)
		// A storage error is worth retrying only if another node can take over.
		retryable := feature.IsUnavailable(err) && (n.View().Nodes.Len() > 1 || !errors.Is(err, store.ErrStorage))
		switch kind := api.KindOf(err); {
		case retryable && sent && kind != api.Unknown: // an earlier attempt may have been applied
			err = api.Unknownf("%v", err)
		case retryable && kind == api.Internal: // let a forwarding node recognize it as temporary
			err = api.NoQuorumf("%v; retry with request ID %s", err, op.ID)
		}
		if !retryable || api.CallerOf(ctx).Node != "" || left <= 0 { // a forwarding node retries by itself
			return res, err
		}
		if !ctxtime.Sleep(ctx, leaderCheckInterval) {
			return res, err
		}
		left -= min(time.Since(began), forwardTimeout) // do not count time in which this machine was suspended
	}
}

// operateOnce executes an operation if this node is the leader, and forwards it otherwise.
func (n *Node) operateOnce(ctx context.Context, op api.Operation) (api.Result, error) {
	if _, ok := n.cfg.Store.Leading(); !ok {
		res, err := n.forwardOperation(ctx, op)
		if api.KindOf(err) != api.NoQuorum {
			return res, err
		}
		if message := n.member.ConfirmSelfRemoval(ctx, op); message != "" {
			return api.Result{Message: message}, nil
		}
		// Prefer a local cause for the missing leader.
		if why := n.member.Eviction(); why != "" {
			err = api.Conflictf("%s", why)
		}
		return res, cmp.Or(n.cfg.Store.Fault(), err)
	}
	if e, ok := n.View().Nodes.Get(api.CallerOf(ctx).Node); ok && e.Value.Role == state.RoleWorker {
		// A worker's claim about its caller is unverified, so the audit log also names the worker.
		if op.From == "" || op.From == e.Value.Name {
			op.From = e.Value.Name
		} else {
			op.From += " via " + e.Value.Name
		}
	}
	if res, done := n.previousResult(op); done {
		return res, nil
	}
	if err := op.CheckPrecondition(n.View()); err != nil {
		return api.Result{}, err
	}
	handle := n.handlerFor(op.Kind)
	if handle == nil {
		return api.Result{}, api.Invalidf("unsupported operation %q; upgrade gitopsd on the leader", op.Kind)
	}
	if err := memberops.AwaitRestore(ctx, nodeState{n}, op.Kind); err != nil {
		return api.Result{}, err
	}
	if err := n.checkUpgrade(op.Kind); err != nil {
		return api.Result{}, err
	}
	return n.deploy.RunGated(ctx, op, func(ctx context.Context) (api.Result, error) { return n.dispatch(ctx, op, handle) })
}

// handlerFor returns the handler of an operation kind, or nil.
func (n *Node) handlerFor(kind api.OperationKind) feature.Handler {
	for _, f := range n.features {
		for _, o := range f.Operations {
			if o.Kind == kind {
				return o.Handle
			}
		}
	}
	return nil
}

// dispatch runs the checks of all features and then the handler, in the current term.
func (n *Node) dispatch(ctx context.Context, op api.Operation, handle feature.Handler) (api.Result, error) {
	var l *leader
	if err := n.runInLeaderLoop(ctx, func(current *leader) error { l = current; return nil }); err != nil {
		return api.Result{}, err
	}
	for _, f := range n.features {
		for _, check := range f.Checks {
			if err := check(ctx, op); err != nil {
				return api.Result{}, err
			}
		}
	}
	return handle(ctx, l.newRequest(op))
}

func (l *leader) newRequest(op api.Operation) feature.Request {
	return feature.Request{Operation: op, Leader: l, Write: l.write}
}

// previousResult returns the result of a request that was already applied. Token creation handles
// repeats itself, because the token cannot be shown again.
func (n *Node) previousResult(op api.Operation) (api.Result, bool) {
	if op.Kind == api.OpTokenCreate {
		return api.Result{}, false
	}
	for id := "op/" + op.ID; ; id += "+" {
		res, known := n.cfg.Store.Answer(id)
		if !known || len(res.Refused) == 0 {
			return api.Result{
				Index:   res.Index,
				Again:   true,
				Message: string(op.Kind) + " was already applied by this request",
			}, known
		}
	}
}

// write proposes the changes of an operation together with its audit event. All operations pass the policy gate here.
func (l *leader) write(ctx context.Context, w feature.Write) (api.Result, error) {
	op, items := w.Operation, w.Items
	pins, err := l.deploy.PassGate(ctx, op, items)
	if err != nil {
		return api.Result{}, err
	}
	now := l.Now()
	event := state.Set(state.EventKey(now.Log, 0), w.AuditEvent(now.Wall))
	if len(items) == 0 {
		items = []state.Item{{}}
	}
	items[0] = slices.Concat(items[0], pins, state.Item{event}) // atomic with the change
	res, err := l.propose(ctx, state.Command{Request: "op/" + op.ID, Actor: op.Actor, Items: items})
	return api.Result{Index: res.Index, Again: res.Again, Message: w.Message}, err
}
