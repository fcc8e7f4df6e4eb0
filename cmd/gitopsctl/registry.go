package main

import (
	"bytes"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func (c *cli) registryCmd() *cobra.Command {
	return parent("registry", "Manage registry logins for all nodes", `Add, list and remove registry logins.
Logins are stored encrypted and cannot be read back. A login that "docker login" wrote on a node
is tried first on that node.`, c.registryLoginCmd(), c.registryListCmd(), c.registryLogoutCmd())
}

func (c *cli) registryLoginCmd() *cobra.Command {
	op := api.Operation{Kind: api.OpRegistryLogin}
	cmd := &cobra.Command{
		Use:   "login REGISTRY",
		Short: "Log all nodes in to a registry",
		Long: `Log all nodes in to a registry. The password or token is read from standard input, or prompted for
on a terminal. It is not verified until the next pull. For Docker Hub, use docker.io.

A login with --source or --stack is used only for their images, and no other login is tried.
An update that this registry has denied is retried once.

Exit codes: 0 success, 2 error.`,
		Example: "  printf %s \"$TOKEN\" | gitopsctl registry login registry.example.com --username robot",
		Args:    cobra.ExactArgs(1),
		RunE: c.running(func(ctx context.Context, args []string) error {
			value, err := c.readSecret(ctx, "the password for "+args[0])
			if err != nil {
				return err
			}
			op.Secret = &api.SecretValue{Name: args[0], Value: bytes.TrimRight(value, "\r\n")}
			return c.operate(ctx, op)
		}),
	}
	addScopeFlags(cmd, &op.Scope, "login")
	cmd.Flags().StringVarP(&op.User, "username", "u", "", "user `name`; without it, the input is an identity token")
	return cmd
}

func (c *cli) registryListCmd() *cobra.Command {
	cmd := listCmd(c, "List the cluster's registry logins",
		"List the cluster's registry logins. Logins in the nodes' own files are not listed.",
		table{columns: []string{"REGISTRY", "CHANGED", "SCOPE"}, wide: []string{"NODES"}}, (*api.Client).Registries, func(t *table, r api.RegistryInfo) {
			t.add(r.Name, text(r.Name), text(c.when(r.Since)), scopeCell(r.Scope), text(fmt.Sprint(r.Nodes)))
		})
	cmd.Example = "  gitopsctl registry ls"
	return cmd
}

func (c *cli) registryLogoutCmd() *cobra.Command {
	op := api.Operation{Kind: api.OpRegistryLogout}
	cmd := &cobra.Command{
		Use: "logout REGISTRY", Short: "Remove a registry login",
		Long: `Remove a registry login from all nodes. Images that were already pulled are kept.

Exit codes: 0 success, 2 error.`,
		Example:           "  gitopsctl registry logout registry.example.com",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.completeFirst(c.registryNames),
		RunE: c.running(func(ctx context.Context, args []string) error {
			op.Secret = &api.SecretValue{Name: args[0]}
			return c.operate(ctx, op)
		}),
	}
	addScopeFlags(cmd, &op.Scope, "login")
	return cmd
}

// registryNames are those that a person may complete; without a daemon there are none.
func (c *cli) registryNames(ctx context.Context) (out []string) {
	all, _ := c.daemon().Registries(ctx)
	for _, r := range all {
		out = append(out, r.Name)
	}
	return out
}
