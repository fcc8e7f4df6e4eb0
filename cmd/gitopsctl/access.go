package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (c *cli) accessCmd() *cobra.Command {
	return parent("access", "Manage access tokens for remote API clients",
		`Manage the tokens that let users and programs call the API from other machines. Each has a role
and covers all stacks or some. Root needs no token on a node's own socket.`,
		c.accessCreateCmd(), c.accessListCmd(), c.accessRemoveCmd())
}

func (c *cli) accessCreateCmd() *cobra.Command {
	var spec api.AccessSpec
	var role string
	var ttl time.Duration
	cmd := &cobra.Command{
		Use: "create NAME", Short: "Create an access token and print it",
		Long: `Create an access token and print it. It is shown only once, because the cluster stores only its
hash. NAME identifies the caller in the audit trail.

A viewer can read everything except secrets. An operator can also sync, suspend, approve, roll
back, restart and exec. An admin has the rights of root on a server. With --stack, a viewer or
operator is limited to those stacks and has no access to nodes, sources or approvals. --source
covers all present and future stacks of a source, and its previews. Such a token also sees that
source and its refusals, and an operator can sync it.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl access create ci --role viewer --ttl 2160h > token\n" +
			"  gitopsctl access create dev --role operator --stack shop --stack blog",
		Args: cobra.ExactArgs(1),
		RunE: c.running(func(ctx context.Context, args []string) error {
			spec.Name, spec.Role, spec.TTL = args[0], api.Role(role), manifest.Duration(ttl)
			return c.createAccess(ctx, spec)
		}),
	}
	cmd.Flags().StringVar(&role, "role", string(api.RoleViewer), "`role` of the token: viewer, operator or admin")
	cmd.Flags().StringArrayVar(&spec.Stacks, "stack", nil, "limit the token to this `stack` (repeatable)")
	cmd.Flags().StringArrayVar(&spec.Sources, "source", nil, "limit the token to the stacks of this `source` (repeatable)")
	cmd.Flags().DurationVar(&ttl, "ttl", 0, "expire the token after this `duration` (default: never)")
	_ = cmd.RegisterFlagCompletionFunc("stack", c.complete(func(_ []string, st api.Status) []string { return stackNames(st) })) // the flag is there
	return cmd
}

// createAccess makes the token here, so that only its hash goes over the wire.
func (c *cli) createAccess(ctx context.Context, spec api.AccessSpec) error {
	limited, cancel := c.limit(ctx, readLimit)
	defer cancel()
	v, err := c.daemon().Version(limited)
	if err != nil {
		return err
	}
	var root trust.Fingerprint
	if err := root.UnmarshalText([]byte(v.Root)); err != nil {
		return errors.New("the cluster has not created its certificate authority yet: retry in a few seconds")
	}
	token := api.NewAccessToken(root)
	spec.Hash = token.Hash()
	res, err := c.write(ctx, api.Operation{Kind: api.OpAccessCreate, Access: &spec})
	if err != nil {
		return err
	}
	if res.Again && c.request != "" { // for the token of that time
		return fmt.Errorf("this request already created a token for %s, and it cannot be shown again: "+
			"run `gitopsctl access rm %s` and create a new one", spec.Name, spec.Name)
	}
	res.Secret = api.Word(token.Word())
	if c.structured() {
		return c.printData(res)
	}
	fmt.Fprintln(c.out, token.Word())
	address := v.Address
	if address == "" {
		address = "HOST:PORT"
	}
	c.note("%s. Save the token in a file with mode 0600 on the client, "+
		"then run:\n  gitopsctl context add NAME %s --token-file FILE", res.Message, address)
	return nil
}

func (c *cli) accessListCmd() *cobra.Command {
	return listCmd(c, "List access tokens",
		`List the access tokens by name, with their roles, stacks and expiry times.`,
		table{columns: []string{"NAME", "ROLE", "STACKS", "EXPIRES"}, wide: []string{"ID", "CREATED", "CREATED BY"}},
		(*api.Client).Access, func(t *table, a api.AccessInfo) {
			stacks, ends := cell{"all", report.Plain}, cell{"never", report.Plain}
			if len(a.Stacks) > 0 {
				stacks = text(strings.Join(a.Stacks, " "))
			}
			if !a.Expires.IsZero() {
				ends = text(a.Expires.UTC().Format(time.RFC3339))
				if !c.now().Before(a.Expires) {
					ends.style = report.Warn
				}
			}
			t.add(a.ID, text(a.Name), text(string(a.Role)), stacks, ends, text(a.ID), text(c.when(a.Made)), text(a.By))
		})
}

func (c *cli) accessRemoveCmd() *cobra.Command {
	return &cobra.Command{
		Use: "rm NAME|ID", Aliases: []string{"remove"}, Short: "Revoke an access token",
		Long: `Revoke an access token immediately. Its open streams and exec sessions are closed.

Exit codes: 0 success, 2 error.`,
		Example:           "  gitopsctl access rm ci",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.completeFirst(c.accessNames),
		RunE: c.running(func(ctx context.Context, args []string) error {
			return c.operate(ctx, api.Operation{Kind: api.OpAccessRemove, Token: args[0]})
		}),
	}
}

// accessNames are those that a person may complete; without a daemon there are none.
func (c *cli) accessNames(ctx context.Context) (out []string) {
	all, _ := c.daemon().Access(ctx)
	for _, a := range all {
		out = append(out, a.Name)
	}
	return slices.Compact(out)
}
