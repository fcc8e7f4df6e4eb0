package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func (c *cli) sopsCmd() *cobra.Command {
	return parent("sops", "Manage the age keys for SOPS files",
		`Manage the age keys with which the cluster decrypts SOPS files. No command prints a private key.`,
		c.sopsRecipientCmd(), c.sopsImportCmd(), c.sopsRemoveCmd())
}

func (c *cli) sopsRecipientCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "recipient",
		Short: "Print the recipients to encrypt files for",
		Long: `Print the public half of each age key, one per line. If the cluster has no key, generate one, which
requires the admin role.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl sops recipient",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := c.only(); err != nil {
				return err
			}
			recipients, err := c.sopsRecipients(cmd.Context())
			if err != nil {
				return err
			}
			if c.structured() {
				return c.printData(recipients)
			}
			for _, recipient := range recipients {
				fmt.Fprintln(c.out, cleanLine(recipient))
			}
			return nil
		},
	}
}

func (c *cli) sopsRecipients(ctx context.Context) ([]string, error) {
	ctx, cancel := c.limit(ctx, writeLimit)
	defer cancel()
	info, err := api.ListValues.Call(ctx, c.daemon(), api.ValuesQuery{})
	if err != nil || len(info.Recipients) > 0 {
		return info.Recipients, err
	}
	if _, err := c.write(ctx, api.CreateSOPSKey.With(api.Operation{}, struct{}{})); err != nil {
		return nil, err
	}
	if info, err = api.ListValues.Call(ctx, c.daemon(), api.ValuesQuery{}); err == nil && len(info.Recipients) == 0 {
		err = errors.New("this node has not received the new key yet; try again")
	}
	return info.Recipients, err
}

func (c *cli) sopsImportCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "import FILE",
		Short: "Import age keys",
		Long: `Add the keys of an age identity file; - is standard input. Stacks that lacked one are deployed.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl sops import keys.txt",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := c.only(); err != nil {
				return err
			}
			data, err := c.readValueFile(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			keys := api.SOPSKeys{Identities: string(data)}
			return c.operate(cmd.Context(), api.ImportSOPSKeys.With(api.Operation{}, keys))
		},
	}
}

func (c *cli) sopsRemoveCmd() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use: "rm RECIPIENT", Aliases: []string{"remove"}, Short: "Delete an age key",
		Long: `Delete the key of a recipient. Stacks that need it keep running, but fail to update. A generated key
can be recovered only from a cluster backup.

Exit codes: 0 success, 2 error.`,
		Example: `  gitopsctl sops rm "$OLD_RECIPIENT" --yes`,
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := c.only(); err != nil {
				return err
			}
			if !yes {
				const question = "Files that are encrypted only for this key become unreadable. Delete it?"
				if err := c.ask(cmd.Context(), question, "--yes"); err != nil {
					return err
				}
			}
			key := api.SOPSRecipient{Recipient: args[0]}
			return c.operate(cmd.Context(), api.RemoveSOPSKey.With(api.Operation{}, key))
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	return cmd
}
