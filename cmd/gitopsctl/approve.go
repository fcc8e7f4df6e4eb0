package main

import (
	"context"
	"errors"
	"slices"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func (c *cli) approveCmd() *cobra.Command {
	var op api.Operation
	var restore bool
	cmd := &cobra.Command{
		Use:   "approve SOURCE|STACK|--restore",
		Short: "Approve a revision that is waiting",
		Long: `Approve the waiting revision of a source or stack. A revision waits if it is the first of its
source, exceeds a prune or change budget, or rewinds the branch. A stack waits alone if its change
puts data or clients at risk, if it requires approval, or outside its sync window. Approving a stack
also releases those that wait for the same reason; approving a source releases all that are at risk.

Review the revision with plan first. An approval covers one commit: the one given
with --revision, or else the one that is waiting now.

With --restore, resume scheduling after gitopsd restore --same-cluster even though the newest
state could not be confirmed. Jobs, including migrations, may run again.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl approve home --revision 2f6c1a9\n" +
			"  gitopsctl approve shop",
		Args: func(cmd *cobra.Command, args []string) error {
			switch {
			case restore:
				return cobra.ExactArgs(0)(cmd, args)
			case op.Node != "":
				return errors.New("--trust requires --restore")
			}
			return cobra.ExactArgs(1)(cmd, args)
		},
		ValidArgsFunction: c.complete(oneOf(func(st api.Status) []string {
			return append(sourceNames(st), stackNames(st)...)
		})),
		RunE: c.running(func(ctx context.Context, args []string) error {
			if restore {
				op.Kind = api.OpRestoreApprove
				return c.operate(ctx, op)
			}
			limited, cancel := c.limit(ctx, readLimit)
			defer cancel()
			st, err := c.daemon().Status(limited, "")
			if err != nil {
				return err
			}
			op.Kind = api.OpApprove
			// A source wins over a stack of its name, as the messages that ask for an approval name the source.
			switch name := args[0]; {
			case slices.Contains(sourceNames(st), name):
				op.Source = name
			case slices.Contains(stackNames(st), name):
				op.Stack = name
			default:
				return api.NotFoundf("source or stack", name, append(sourceNames(st), stackNames(st)...))
			}
			return c.operate(ctx, op)
		}),
	}
	cmd.Flags().StringVar(&op.Revision, "revision", "", "approve only this `commit` (hash, prefix or version tag)")
	cmd.Flags().BoolVar(&restore, "restore", false, "resume scheduling after gitopsd restore --same-cluster")
	cmd.Flags().StringVar(&op.Node, "trust", "", "with --restore, adopt the state replica of this restricted `node`")
	cmd.MarkFlagsMutuallyExclusive("restore", "revision")
	return cmd
}
