package cluster

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/member/membership"
)

// membershipHandler returns a handler that commits a change prepared by package membership.
func membershipHandler(
	prepare func(*membership.Leader, context.Context, api.Operation) (membership.Change, error),
) handler {
	return inLoop(func(l *leader, ctx context.Context, op api.Operation) (api.Result, error) {
		change, err := prepare(l.members, ctx, op)
		if err != nil {
			return api.Result{}, err
		}
		return l.commit(ctx, op, change.Message, change.Item)
	})
}

// changeAccess creates or removes an API access token.
func (l *leader) changeAccess(ctx context.Context, op api.Operation) (api.Result, error) {
	item, message, err := api.ChangeAccess(l.View(), op, l.Now().Wall)
	if err != nil {
		return api.Result{}, err
	}
	return l.commit(ctx, op, message, item)
}

// createToken creates a join token and waits for the cluster port to open.
func (n *Node) createToken(ctx context.Context, op api.Operation) (api.Result, error) {
	if n.cfg.Member == nil || n.cfg.Record.Port == "" {
		return api.Result{}, api.Conflictf("this node has no advertised address; start gitopsd with --advertise")
	}
	var secret api.Word
	var res api.Result
	err := n.runInLeaderLoop(ctx, func(l *leader) (err error) {
		var change membership.Change
		if change, secret, err = l.members.NewToken(op); err == nil {
			res, err = l.commit(ctx, op, change.Message, change.Item)
		}
		return err
	})
	if err != nil {
		return api.Result{}, err
	}
	if res.Again {
		return res, api.Conflictf("this request already created a token, which cannot be shown again; " +
			"remove it with `gitopsctl token rm` and create another")
	}
	c, _ := n.View().Clusters.Get("cluster")
	res.Secret, res.Address, res.Overlay = secret, n.cfg.Record.Port, c.Value.Overlay
	return res, n.member.AwaitPort(ctx)
}

// replaceCA replaces a compromised CA and revokes it as soon as the live nodes have new
// certificates. The node that received the request drives the steps, because each revocation closes
// the connections between nodes.
func (n *Node) replaceCA(ctx context.Context, op api.Operation) (res api.Result, err error) {
	if err := n.Consistent(ctx); err != nil { // the steps depend on the local view
		return res, err
	}
	if res, done := n.previousResult(op); done { // do not start a rotation that nothing would finish
		return res, nil
	}
	begin := op
	begin.Force = false
	steps := []api.Operation{begin, op}
	if roots, err := membership.Roots(n.View()); err != nil {
		return res, err
	} else if len(roots.Fingerprints()) > 1 { // the pending rotation's key may be compromised too
		steps = []api.Operation{op, begin, op}
	}
	for i, step := range steps {
		if i < len(steps)-1 {
			step.ID = api.NewRequestID() // only the last step marks the request as done
		}
		message := ""
		if step.Force {
			if message, err = n.member.AwaitRenewal(ctx); err != nil {
				return res, err
			}
		}
		if res, err = n.operateWithRetry(ctx, step); err != nil {
			return res, err
		}
		if res.Again { // the original response was lost with its connection
			res.Message = message
		}
	}
	return res, nil
}
