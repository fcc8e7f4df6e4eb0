package main

import (
	"context"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
)

// rejoin uses the join token to replace a certificate that is too old to renew itself. A refusal is only logged: the
// settings may still hold the token of the first join, and the node's tasks must start regardless.
func (d *daemon) rejoin(ctx context.Context, at addresses, nets *network.Manager) error {
	o, member := d.opts, d.config.Member
	if member.Identity == nil || o.join == "" || time.Since(member.Identity.Peer().NotAfter) <= trust.RenewGrace {
		return nil
	}
	if token, err := trust.ParseToken(o.joinToken); err == nil && member.Identity.Roots().Trust(token.Root) {
		renewed, err := o.joinCluster(ctx, at, d.config.Record, nets, d.config.Version)
		if err == nil && renewed.Peer().Node == d.config.ID {
			d.log.Info("joined the cluster again", "node", d.config.ID)
			member.Identity = renewed
			return renewed.Save(member.IdentityFile)
		}
		d.log.Warn("the join token did not renew the expired certificate; a worker needs a new token", "err", err)
	}
	return nil
}
