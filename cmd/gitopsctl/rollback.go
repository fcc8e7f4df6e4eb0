package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func (c *cli) rollbackCmd() *cobra.Command {
	op := api.Operation{Kind: api.OpRollback}
	var withData, yes, wait, partial bool
	cmd := &cobra.Command{
		Use:   "rollback STACK [REVISION]",
		Short: "Roll a stack back and pin it",
		Long: `Roll a stack back to the last Deployed revision, or to an earlier commit or tag. Services
are replaced by their update policy, without canary or blue-green steps. The stack ignores new commits
until you run unpin. To roll back further, specify a commit. Undoing the last deployment also restores
its secrets, variables and digests. A commit that you specify gets the current secrets and variables.

A revision that the current policy denies is not started. One that would need approval as a commit,
such as one that puts data at risk, needs --force. It then runs with the values that it had.

With --with-data, also restore the newest checkpoint or beforeUpdate snapshot on which the images of
that revision have worked. The default revision is then the one before the last change of an image.
The command states which writes it gives up, sets them aside, and stops the stack for the swap. If the
old version then does not work, it says so, the restored data stays, and --wait exits with 4. It needs
--force only for approvals that are not about the restored data, and checks them before it stops anything.

` + waitExitCodes,
		Example: "  gitopsctl rollback shop --wait\n" +
			"  gitopsctl rollback shop v1.4.0\n" +
			"  gitopsctl rollback shop 2f6c1a9 --reason 'checkout is broken'",
		Args:              cobra.RangeArgs(1, 2),
		ValidArgsFunction: c.complete(oneOf(stackNames)),
		RunE: c.running(func(ctx context.Context, args []string) error {
			op.Stack = args[0]
			if len(args) > 1 {
				op.Revision = args[1]
			}
			if withData {
				return c.rollBackWithData(ctx, op, yes, partial, wait)
			}
			return c.deploy(ctx, op, wait)
		}),
	}
	cmd.Flags().StringVar(&op.Reason, "reason", "", "record this `text` in the audit trail")
	cmd.Flags().BoolVar(&op.Force, "force", false, "go ahead although the change would need approval as a commit")
	cmd.Flags().BoolVar(&wait, "wait", false, "wait for the outcome")
	cmd.Flags().BoolVar(&withData, "with-data", false, "also restore the data from before the update")
	cmd.Flags().BoolVar(&partial, "partial", false, "with --with-data, go ahead without a database or a deleted part of the checkpoint")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "skip the confirmation prompt of --with-data")
	return cmd
}

func (c *cli) unpinCmd() *cobra.Command {
	op := api.Operation{Kind: api.OpUnpin}
	return withOlderPaths(&op, c.stackOperation(&op, "unpin STACK", "Follow Git again after a rollback",
		`Unpin a stack that was rolled back, and deploy the newest accepted revision.`,
		"  gitopsctl unpin shop"))
}
