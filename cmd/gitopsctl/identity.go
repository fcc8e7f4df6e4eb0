package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func (c *cli) identityCmd() *cobra.Command {
	return parent("identity", "Issue identity tokens to tasks",
		`Manage the OIDC issuer of the tokens that stacks request under identityTokens in gitops.yaml.`,
		c.identitySetCmd(), c.identityShowCmd(), c.identityRemoveCmd())
}

func (c *cli) identitySetCmd() *cobra.Command {
	var spec api.IdentitySpec
	cmd := &cobra.Command{
		Use: "set URL", Short: "Set the issuer of identity tokens",
		Long: `Set the issuer: the URL at which other services find the public keys. With --listen, every server
serves them over HTTP; put a TLS proxy for the URL in front. The signing key is kept unless you
rotate it.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl identity set https://id.example.org --listen :7490",
		Args:    cobra.ExactArgs(1),
		RunE: c.running(func(ctx context.Context, args []string) error {
			spec.Issuer = args[0]
			return c.operate(ctx, api.IdentitySet.With(api.Operation{}, spec))
		}),
	}
	cmd.Flags().StringVar(&spec.Listen, "listen", "", "`address` on which the servers serve OIDC discovery")
	cmd.Flags().BoolVar(&spec.RotateKey, "rotate-key", false, "sign with a new key; the previous one stays published")
	return cmd
}

func (c *cli) identityShowCmd() *cobra.Command {
	return &cobra.Command{
		Use: "show", Short: "Show the issuer and its public keys",
		Long:    "Show the issuer. The JSON output is a JSON Web Key Set.\n\nExit codes: 0 success, 2 error.",
		Example: "  gitopsctl identity show -o json",
		Args:    cobra.NoArgs,
		RunE: c.reading(func(ctx context.Context, _ []string) error {
			info, err := api.IdentityShow.Call(ctx, c.daemon(), struct{}{})
			if err != nil {
				return err
			}
			t := &table{columns: []string{"FIELD", "VALUE"}}
			t.add("issuer", text("issuer"), text(info.Issuer))
			t.add("listen", text("listen"), text(info.Listen))
			for _, key := range info.Keys {
				t.add("key", text("key"), text(key.ID))
			}
			return c.print(t, info)
		}),
	}
}

func (c *cli) identityRemoveCmd() *cobra.Command {
	return &cobra.Command{
		Use: "rm", Aliases: []string{"remove"}, Short: "Remove the issuer and its keys",
		Long:    "Remove the issuer and its keys, once no task has a token.\n\nExit codes: 0 success, 2 error.",
		Example: "  gitopsctl identity rm",
		Args:    cobra.NoArgs,
		RunE: c.running(func(ctx context.Context, _ []string) error {
			return c.operate(ctx, api.IdentityRemove.With(api.Operation{}, struct{}{}))
		}),
	}
}
