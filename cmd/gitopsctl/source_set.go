package main

import (
	"context"
	"errors"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func (c *cli) sourceSetCmd() *cobra.Command {
	var o sourceOptions
	settings := pflag.NewFlagSet("settings", pflag.ContinueOnError)
	settings.StringVar(&o.spec.URL, "url", "", "`URL` of the repository")
	o.flags(settings)
	cmd := &cobra.Command{
		Use:   "set NAME",
		Short: "Change a source's token, branch or other settings",
		Long: `Change the given settings of a source, and keep all others. An empty value removes a setting.
It prints the old and new values, except for credentials. The change applies at once.

A forge that shares the source's token gets the new one too. Stored credentials are never sent to
another host, so pass new ones with such a --url or --forge-api.

Exit codes: 0 success, 2 error.`,
		Example: `  gitopsctl source set apps --token-file token
  gitopsctl source set apps --branch production --path prod`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.complete(oneOf(sourceNames)),
		RunE: c.running(func(ctx context.Context, args []string) error {
			if err := o.fill(ctx, c.in); err != nil {
				return err
			}
			if o.token != "" && o.spec.Token == "" {
				return errors.New(`the token is empty; to remove the stored one, pass --token-file ""`)
			}
			change := api.SourceChange{Values: o.spec}
			settings.VisitAll(func(f *pflag.Flag) {
				if f.Changed {
					change.Settings = append(change.Settings, f.Name)
				}
			})
			return c.operate(ctx, api.SetSource.With(api.Operation{Source: args[0]}, change))
		}),
	}
	cmd.Flags().AddFlagSet(settings)
	return cmd
}
