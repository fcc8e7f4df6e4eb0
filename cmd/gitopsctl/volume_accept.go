package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func (c *cli) volumeAcceptCmd() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "accept VOLUME",
		Short: "Start without the missing data of a volume",
		Long: `Let the tasks of a volume whose data is missing start with whatever is at its path: nothing, or
data that you have put there. Standby passes and backups then resume, and in time replace their
copies of the old data. To get the old data back, use failover or volume restore instead.

Exit codes: 0 success, 2 error.`,
		Example:           "  gitopsctl volume accept shop/cache",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.completeFirst(c.volumeNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			vol, err := c.findVolume(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			if !yes {
				question := fmt.Sprintf("volume %s will start empty, or with what is at its path on %s now",
					vol.Name, cmp.Or(vol.NodeName, vol.Node))
				if err := c.ask(cmd.Context(), question, "--yes"); err != nil {
					return err
				}
			}
			return c.giveUpVolume(cmd.Context(), api.AcceptVolume.With(api.Operation{Volume: vol.Key}, struct{}{}), yes)
		},
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "skip the confirmation prompts")
	return cmd
}

// giveUpVolume is operate, and asks first if the operation would also give up the last reachable copy of the data.
func (c *cli) giveUpVolume(ctx context.Context, op api.Operation, yes bool) error {
	err := c.operate(ctx, op)
	var refusal *api.Error
	if !errors.As(err, &refusal) || refusal.Reason != api.ReasonLastCopy || len(refusal.Names) != 1 {
		return err
	}
	if err := c.confirmDataLoss(ctx, refusal.Message, yes); err != nil {
		return err
	}
	op.DropCopy = refusal.Names[0]
	return c.operate(ctx, op)
}
