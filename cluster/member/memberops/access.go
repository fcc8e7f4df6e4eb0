package memberops

import (
	"context"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/member/membership"
)

// changeAccess creates or removes an API access token.
func (c commands) changeAccess(ctx context.Context, r feature.Request) (api.Result, error) {
	item, message, err := api.ChangeAccess(c.View(), r.Operation, r.Leader.Now().Wall)
	if err != nil {
		return api.Result{}, err
	}
	return r.Commit(ctx, message, item...)
}

// createToken creates a join token and waits for the cluster port to open.
func (c commands) createToken(ctx context.Context, r feature.Request) (api.Result, error) {
	if c.Peers.IsStandalone() || c.Address == "" {
		return api.Result{}, api.Conflictf("this node has no advertised address; start gitopsd with --advertise")
	}
	var secret api.Word
	var res api.Result
	err := r.Leader.Do(ctx, func() (err error) {
		var change membership.Change
		if change, secret, err = c.leader(r).NewToken(r.Operation); err == nil {
			res, err = r.Commit(ctx, change.Message, change.Item...)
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
	cluster, _ := c.View().Clusters.Get("cluster")
	res.Secret, res.Address, res.Overlay = secret, c.Address, cluster.Value.Overlay
	hasLogin := func(host string) bool { return strings.Contains(host, "@") } // no host matches such an entry
	res.PlainHTTP = strings.Join(slices.DeleteFunc(slices.Clone(c.PlainHTTP), hasLogin), ",")
	res.Share = membership.DescribeShare(c.View(), r.Operation)
	return res, c.Member.AwaitPort(ctx)
}

// ReplaceCA replaces a compromised CA and revokes it as soon as the live nodes have new
// certificates. The node that received the request drives the steps, because each revocation closes
// the connections between nodes. send passes a step to the leader.
func ReplaceCA(
	ctx context.Context, host feature.Host, member *membership.Manager, op api.Operation,
	send func(context.Context, api.Operation) (api.Result, error),
) (res api.Result, err error) {
	if err := host.Fresh.Consistent(ctx); err != nil { // the steps depend on the local view
		return res, err
	}
	if res, done := host.PreviousResult(op); done { // do not start a rotation that nothing would finish
		return res, nil
	}
	begin := op
	begin.Force = false
	steps := []api.Operation{begin, op}
	if roots, err := membership.Roots(host.View()); err != nil {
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
			if message, err = member.AwaitRenewal(ctx); err != nil {
				return res, err
			}
		}
		if res, err = send(ctx, step); err != nil {
			return res, err
		}
		if res.Again { // the original response was lost with its connection
			res.Message = message
		}
	}
	return res, nil
}
