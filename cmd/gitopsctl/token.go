package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (c *cli) tokenCmd() *cobra.Command {
	return parent("token", "Manage join tokens for new nodes",
		`Manage join tokens. Each admits one machine to the cluster within a limited time.`,
		c.tokenCreateCmd(), c.tokenListCmd(), c.tokenRemoveCmd())
}

func (c *cli) tokenCreateCmd() *cobra.Command {
	var role string
	var restricted, pool, install bool
	var ttl time.Duration
	cmd := &cobra.Command{
		Use: "create", Short: "Create a join token and print the join command",
		Long: `Print a command that joins one machine to the cluster. Run it there as root. The command runs
the agent in the foreground, or with --install sets up a systemd service. The token is shown
only once, and anyone who has it can join.

Servers vote in Raft; use 1, 3 or 5. Workers do not vote. Both run tasks.

A worker is like a second Docker host. It gets a Compose service with one replica only if Git,
the service's files, a drain or a lack of room send it there, and opens its ports only then. It
serves no routes. With --pool, or in a cluster that relies on every node, such as one with three
servers or a floating address, it takes any task and opens all published ports, as a server does.

Root on a server or an ordinary worker is an administrator of the whole cluster.
Use --restricted for a rented machine: it can only report
on its own tasks and read status. It gets only the stacks that are listed for it and the
services that select it by name or node label, unless you add --pool.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl token create --role worker --restricted --install\n" +
			"  gitopsctl token create --role server --ttl 10m",
		Args: cobra.NoArgs,
		RunE: c.running(func(ctx context.Context, _ []string) error {
			res, err := c.write(ctx, api.Operation{
				Kind: api.OpTokenCreate, Role: state.Role(role), TTL: manifest.Duration(ttl), Restricted: restricted, Pool: pool,
			})
			if err != nil {
				return err
			}
			if c.structured() {
				return c.printData(res)
			}
			verb := "run"
			if install {
				verb = "install"
			}
			flags := overlayFlags(res.Overlay) + c.clusterFlag(ctx)
			if res.PlainHTTP != "" {
				flags += " --plain-http " + manifest.ShellWord(report.CleanLine(res.PlainHTTP))
			}
			fmt.Fprintf(c.out, "gitopsd %s --join %s --token %s%s\n", verb, report.CleanLine(res.Address),
				report.CleanLine(string(res.Secret)), flags)
			c.note("Run this as root on the new machine to join it as a %s. The token works once and expires at %s.",
				role, c.now().Add(ttl).UTC().Format(time.RFC3339))
			if res.Share != "" {
				c.note("%s", report.CleanLine(res.Share))
			}
			if state.Role(role) == state.RoleServer {
				c.noteServers(ctx)
			}
			return nil
		}),
	}
	cmd.Flags().StringVar(&role, "role", string(state.RoleWorker), "`role` of the new node: server or worker")
	cmd.Flags().BoolVar(&restricted, "restricted", false, "limit the worker to what Git names for it, and to reading status")
	cmd.Flags().BoolVar(&pool, "pool", false, "let the worker take any task and open all published ports")
	cmd.Flags().BoolVar(&install, "install", false, "print a command that installs the service")
	cmd.Flags().DurationVar(&ttl, "ttl", time.Duration(api.TokenTTL),
		"expire the token after this `duration` (1m to 168h)")
	return cmd
}

// overlayFlags returns the gitopsd flags for an overlay in the stored form "vxlan on port 7442".
func overlayFlags(overlay string) (flags string) {
	kind, port, ok := strings.Cut(report.CleanLine(overlay), " on port ")
	if ok && kind != "wireguard" {
		flags += " --overlay " + kind
	}
	if ok && port != "7442" {
		flags += " --overlay-port " + port
	}
	return flags
}

// noteServers warns of an even number of servers, which is what there will be when one more has joined. Those that are gone are what it may be to replace.
func (c *cli) noteServers(ctx context.Context) {
	nodes, _ := c.daemon().Nodes(ctx) // the token is made all the same
	servers := 1
	for _, n := range nodes {
		if n.Role != state.RoleWorker && n.Gone == nil {
			servers++
		}
	}
	if servers > 1 && servers%2 == 0 {
		c.note("WARNING: %d servers tolerate no more failures than %d. Add another server, "+
			"or join this machine as a worker.", servers, servers-1)
	}
}

func (c *cli) tokenListCmd() *cobra.Command {
	return listCmd(c, "List join tokens",
		`List the join tokens, oldest first, with their creator, expiry time and the node that used them.
The secret parts are not stored.`,
		table{columns: []string{"TOKEN", "ROLE", "STATE", "EXPIRES", "CREATED BY"},
			wide: []string{"CREATED", "USED"}}, (*api.Client).Tokens, func(t *table, one api.TokenInfo) {
			what := cell{"valid", report.Good}
			switch {
			case one.UsedBy != "":
				what = text("used by " + cmp.Or(one.UsedByName, one.UsedBy))
			case !c.now().Before(one.Expires):
				what = cell{"expired", report.Warn}
			}
			t.add(one.ID, text(one.ID), text(roleName(one.Role, one.Restricted)), what,
				text(one.Expires.UTC().Format(time.RFC3339)), text(one.By), text(c.when(one.Made)),
				text(c.when(one.UsedAt)))
		})
}

func (c *cli) tokenRemoveCmd() *cobra.Command {
	return &cobra.Command{
		Use: "rm TOKEN", Aliases: []string{"remove"}, Short: "Revoke a join token",
		Long: `Revoke a join token by ID. A node that has already joined with it stays; use node rm to remove
it.

Exit codes: 0 success, 2 error.`,
		Example:           "  gitopsctl token rm abcd2345",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.completeFirst(c.tokenIDs),
		RunE: c.running(func(ctx context.Context, args []string) error {
			return c.operate(ctx, api.Operation{Kind: api.OpTokenRemove, Token: args[0]})
		}),
	}
}

// tokenIDs are those that a person may complete; without a daemon there are none.
func (c *cli) tokenIDs(ctx context.Context) (out []string) {
	all, _ := c.daemon().Tokens(ctx)
	for _, t := range all {
		out = append(out, t.ID)
	}
	return out
}

func (c *cli) rotateCmd() *cobra.Command {
	whats := []string{api.RotateAuthority, api.RotateGossip, api.RotateOverlay}
	var now bool
	cmd := &cobra.Command{
		Use: "rotate " + strings.Join(whats, "|"), Short: "Rotate the cluster's keys",
		Long: `Rotate keys without restarting anything.

  authority  the certificate authority (CA) that signs node certificates
  gossip     the key that encrypts gossip
  overlay    the keys that encrypt traffic between tasks on different nodes

The old CA is trusted for at least a day, and until every node has a new certificate. Tokens that
pin it then stop working. If its key may be compromised, use --now: trust ends within seconds, once
the reachable nodes have new certificates. Other nodes must then rejoin, and tokens must be
recreated.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl rotate gossip\n" +
			"  gitopsctl rotate authority --now",
		Args:      cobra.ExactArgs(1),
		ValidArgs: whats,
		RunE: c.running(func(ctx context.Context, args []string) error {
			return c.operate(ctx, api.Operation{Kind: api.OpRotate, What: args[0], Force: now})
		}),
	}
	cmd.Flags().BoolVar(&now, "now", false, "stop trusting the old CA immediately")
	return cmd
}
