package main

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func (c *cli) storeCmd() *cobra.Command {
	return parent("store", "Manage secret stores such as Vault",
		`Define the secret stores that stacks name under secretStores in gitops.yaml, and the paths that each
source may read.`,
		c.storeSetCmd(), c.storeListCmd(), c.storeRefreshCmd(), c.storeRemoveCmd())
}

func (c *cli) storeSetCmd() *cobra.Command {
	var spec api.StoreSpec
	var tokenFile, caFile string
	var allow []string
	cmd := &cobra.Command{
		Use: "set NAME [URL]", Short: "Define or replace a secret store",
		Long: `Define a secret store, replacing all of its settings. The token is stored encrypted. A source can
read only the paths that --allow names. With --kind command, the leader runs the program that its
agent names with --store-command; the API cannot choose a program.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl store set vault https://vault.example.org --token-file token --allow shop=database/creds/shop\n" +
			"  gitopsctl store set onepassword --kind command --allow 'shop=production/*'",
		Args: cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			token, tokenErr := readNotifyFile("--token-file", tokenFile)
			ca, caErr := readNotifyFile("--ca-file", caFile)
			if err := cmp.Or(c.only(), tokenErr, caErr); err != nil {
				return err
			}
			spec.Name, spec.URL, spec.Token, spec.CA = args[0], cmp.Or(args[1:]...), api.Word(token), ca
			for _, rule := range allow {
				source, path, _ := strings.Cut(rule, "=")
				spec.Allow = append(spec.Allow, api.StoreGrant{Source: source, Path: path})
			}
			return c.operate(cmd.Context(), api.StoreSet.With(api.Operation{}, spec))
		},
	}
	f := cmd.Flags()
	f.StringVar(&spec.Kind, "kind", api.StoreVault, "`kind` of store: vault (also OpenBao), http or command")
	f.StringArrayVar(&allow, "allow", nil, "let a source read a path or all below it: `SOURCE=PATH` or SOURCE=PATH/*")
	f.StringVar(&tokenFile, "token-file", "", "`file` with the token for the store")
	f.StringVar(&caFile, "ca-file", "", "`file` with the CA certificates of the store")
	f.StringVar(&spec.Namespace, "namespace", "", "Vault `namespace`")
	f.BoolVar(&spec.AllowHTTP, "allow-http", false, "accept a URL without TLS")
	f.DurationVar((*time.Duration)(&spec.Refresh), "refresh", 5*time.Minute,
		"read values without a lease again after this `duration`, and retry a failing store at least that often")
	return cmd
}

func (c *cli) storeListCmd() *cobra.Command {
	return &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List secret stores and the paths that stacks read",
		Long:    "List the stores and the paths that stacks read. Values are never shown.\n\nExit codes: 0 success, 2 error.",
		Example: "  gitopsctl store ls -o json",
		Args:    cobra.NoArgs,
		RunE: c.reading(func(ctx context.Context, _ []string) error {
			all, err := api.ListStores.Call(ctx, c.daemon(), struct{}{})
			if err != nil {
				return err
			}
			t := &table{columns: []string{"STORE", "KIND", "STACK", "PATH", "CHANGED", "LEASE ENDS", "STATUS"}}
			for _, s := range all {
				if len(s.Reads) == 0 || s.Error != "" {
					t.add(s.Name, text(s.Name), text(s.Kind), text(""), text(""), text(""), text(""),
						text(cmp.Or(s.Error, "unused")))
				}
				for _, r := range s.Reads {
					ends := ""
					if !r.Expires.IsZero() {
						ends = r.Expires.Format(time.RFC3339)
					}
					t.add(s.Name, text(s.Name), text(s.Kind), text(r.Stack), text(r.Path), text(c.when(r.Changed)),
						text(ends), text(cmp.Or(r.Error, "read")))
				}
			}
			return c.print(t, all)
		}),
	}
}

func (c *cli) storeRefreshCmd() *cobra.Command {
	var request api.StoreRequest
	cmd := &cobra.Command{
		Use: "refresh NAME", Short: "Read a secret store again now",
		Long: `Read the paths of a store again, and wait up to 2 minutes for the reads. Tasks whose values changed
are then replaced. A path that has lost a key keeps its last values, unless --drop-key names the key.

Exit codes: 0 success, 2 error, such as a path that could not be read.`,
		Example: "  gitopsctl store refresh vault --rotate",
		Args:    cobra.ExactArgs(1),
		RunE: c.running(func(ctx context.Context, args []string) error {
			request.Name = args[0]
			return c.operate(ctx, api.StoreRefresh.With(api.Operation{}, request))
		}),
	}
	cmd.Flags().BoolVar(&request.Rotate, "rotate", false, "also replace all leased credentials")
	cmd.Flags().StringArrayVar(&request.DropKeys, "drop-key", nil,
		"accept that this `key` was removed from the store (repeatable)")
	return cmd
}

func (c *cli) storeRemoveCmd() *cobra.Command {
	return &cobra.Command{
		Use: "rm NAME", Aliases: []string{"remove"}, Short: "Remove a secret store",
		Long:    "Remove a store that no stack reads.\n\nExit codes: 0 success, 2 error.",
		Example: "  gitopsctl store rm vault",
		Args:    cobra.ExactArgs(1),
		RunE: c.running(func(ctx context.Context, args []string) error {
			return c.operate(ctx, api.StoreRemove.With(api.Operation{}, api.StoreRequest{Name: args[0]}))
		}),
	}
}
