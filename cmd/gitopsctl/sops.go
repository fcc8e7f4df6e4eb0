package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
)

func (c *cli) sopsCmd() *cobra.Command {
	return parent("sops", "Manage the age keys for SOPS files",
		`Manage the age keys with which the cluster decrypts SOPS files. No command prints a private key.`,
		c.sopsRecipientCmd(), c.sopsImportCmd(), c.sopsRemoveCmd())
}

func (c *cli) sopsRecipientCmd() *cobra.Command {
	var scope team.Scope
	cmd := &cobra.Command{
		Use:   "recipient",
		Short: "Print the recipients to encrypt files for",
		Long: `Print the public half of each age key, one per line. If the cluster has no key, generate one, which
requires the admin role. With --source, do the same for the keys that only that source can use.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl sops recipient",
		Args:    cobra.NoArgs,
		RunE: c.running(func(ctx context.Context, _ []string) error {
			recipients, err := c.sopsRecipients(ctx, scope)
			if err != nil {
				return err
			}
			if c.structured() {
				return c.printData(recipients)
			}
			for _, recipient := range recipients {
				fmt.Fprintln(c.out, report.CleanLine(recipient))
			}
			return nil
		}),
	}
	cmd.Flags().StringVar(&scope.Source, "source", "", "the keys are only for this `source`")
	return cmd
}

func (c *cli) sopsRecipients(ctx context.Context, scope team.Scope) ([]string, error) {
	ctx, cancel := c.limit(ctx, writeLimit)
	defer cancel()
	list := func() ([]string, error) {
		info, err := api.ListValues.Call(ctx, c.daemon(), api.ValuesQuery{Source: scope.Source})
		if scope.Source != "" {
			return info.SourceRecipients, err
		}
		return info.Recipients, err
	}
	recipients, err := list()
	if err != nil || len(recipients) > 0 {
		return recipients, err
	}
	if _, err := c.write(ctx, api.CreateSOPSKey.With(api.Operation{Scope: scope}, struct{}{})); err != nil {
		return nil, err
	}
	if recipients, err = list(); err == nil && len(recipients) == 0 {
		err = errors.New("this node has not received the new key yet; try again")
	}
	return recipients, err
}

func (c *cli) sopsImportCmd() *cobra.Command {
	var scope team.Scope
	cmd := &cobra.Command{
		Use:   "import FILE",
		Short: "Import age keys",
		Long: `Add the keys of an age identity file; - is standard input. Stacks that lacked one are deployed.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl sops import keys.txt",
		Args:    cobra.ExactArgs(1),
		RunE: c.running(func(ctx context.Context, args []string) error {
			data, err := c.readValueFile(ctx, args[0])
			if err != nil {
				return err
			}
			keys := api.SOPSKeys{Identities: string(data)}
			return c.operate(ctx, api.ImportSOPSKeys.With(api.Operation{Scope: scope}, keys))
		}),
	}
	cmd.Flags().StringVar(&scope.Source, "source", "", "the keys are only for this `source`")
	return cmd
}

func (c *cli) sopsRemoveCmd() *cobra.Command {
	var yes bool
	var scope team.Scope
	cmd := &cobra.Command{
		Use: "rm RECIPIENT", Aliases: []string{"remove"}, Short: "Delete an age key",
		Long: `Delete the key of a recipient. Stacks that need it keep running, but fail to update. A generated key
can be recovered only from a cluster backup.

Exit codes: 0 success, 2 error.`,
		Example: `  gitopsctl sops rm "$OLD_RECIPIENT" --yes`,
		Args:    cobra.ExactArgs(1),
		RunE: c.running(func(ctx context.Context, args []string) error {
			if !yes {
				const question = "Files that are encrypted only for this key become unreadable. Delete it?"
				if err := c.ask(ctx, question, "--yes"); err != nil {
					return err
				}
			}
			key := api.SOPSRecipient{Recipient: args[0]}
			return c.operate(ctx, api.RemoveSOPSKey.With(api.Operation{Scope: scope}, key))
		}),
	}
	cmd.Flags().StringVar(&scope.Source, "source", "", "delete a key of this `source`")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	return cmd
}
