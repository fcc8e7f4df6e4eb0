package main

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
)

func (c *cli) volumeResetCmd() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "reset VOLUME",
		Short: "Undo the edits to committed files in a writable repository mount",
		Long: `Give the committed files of a volume of the kind checkout their content from Git again. The edited
versions are kept in the directory reset of the volume on its node, and files that Git does not
have stay. No task restarts. On a terminal, it asks first.

Exit codes: 0 success, 2 error.`,
		Example:           "  gitopsctl volume reset shop/html",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.completeFirst(c.volumeNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			c.scanWorkCopies(cmd.Context(), args[0])
			vol, err := c.findVolume(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			loss := "everything that was written to the committed files of " + vol.Name + " is discarded"
			if vol.Edited != "" {
				loss += ", including " + vol.Edited
			}
			canAsk := c.inTTY && c.errTTY
			if vol.Kind.IsWorkCopy() { // the daemon refuses other kinds
				if err := c.confirmDataLoss(cmd.Context(), report.CleanLine(loss), yes || !canAsk); err != nil {
					return err
				}
			}
			return c.operate(cmd.Context(), api.ResetVolume.With(api.Operation{Volume: vol.Key}, struct{}{}))
		},
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "skip the confirmation prompt")
	return cmd
}

// scanWorkCopies makes the next list of volumes include the repository mounts that were written a moment ago.
// It scans the stack that target begins with, or all if there is none.
func (c *cli) scanWorkCopies(ctx context.Context, target string) {
	ctx, cancel := c.limit(ctx, readLimit)
	defer cancel()
	stack, _, _ := strings.Cut(target, "/")
	_, err := api.ScanWorkCopies.Call(ctx, c.daemon(), api.StackQuery{Stack: stack})
	if err != nil && stack != "" && api.KindOf(err) != api.Conflict {
		_, err = api.ScanWorkCopies.Call(ctx, c.daemon(), api.StackQuery{})
	}
	// The command's own request reports other refusals.
	if api.KindOf(err) == api.Conflict {
		c.note("WARNING: recent writes may be left out: %v", err)
	}
}
