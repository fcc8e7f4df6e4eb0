package main

import (
	"cmp"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// withAll adds --all to a command whose argument is a stack. It then runs for each stack that gitopsd operates. One
// failure stops no other stack. isIrrelevant selects the errors that count only if no stack succeeds.
func (c *cli) withAll(cmd *cobra.Command, isIrrelevant func(error) bool) *cobra.Command {
	var isAll bool
	cmd.Flags().BoolVar(&isAll, "all", false, "all stacks, apart from previews and those that run in Docker")
	checkArgs, run := cmd.Args, cmd.RunE
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if isAll {
			return cobra.NoArgs(cmd, args)
		}
		return checkArgs(cmd, args)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !isAll {
			return run(cmd, args)
		}
		ctx, cancel := c.limit(cmd.Context(), readLimit)
		defer cancel()
		st, err := c.daemon().Status(ctx, "")
		var failed []string
		var skipped error
		isDone := false
		for _, s := range st.Stacks {
			isOperated := !api.IsPreviewSource(s.Source) && !s.Ejected && !s.AwaitsAdoption && !s.Removing && len(s.Services) > 0
			if !isOperated || cmd.Context().Err() != nil {
				continue
			}
			switch err := run(cmd, []string{s.Name}); {
			case err == nil:
				isDone = true
			case isIrrelevant(err):
				skipped = cmp.Or(skipped, err)
			default:
				c.note("%s: %v", s.Name, err)
				failed = append(failed, s.Name)
			}
		}
		if len(failed) > 0 {
			return fmt.Errorf("%s failed for %s", cmd.Name(), state.ListSome(failed))
		}
		if !isDone {
			err = cmp.Or(err, skipped)
		}
		return cmp.Or(err, cmd.Context().Err())
	}
	return cmd
}
