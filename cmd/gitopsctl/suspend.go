package main

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func (c *cli) suspendCmd() *cobra.Command {
	op := api.Operation{Kind: api.OpSuspend}
	cmd := c.stackOperation(&op, "suspend STACK", "Stop deploying new commits to a stack",
		`Keep a stack at its current revision until you run resume. New commits are evaluated and shown,
but not deployed. Failed tasks are still restarted.`,
		"  gitopsctl suspend shop --reason 'release freeze'")
	cmd.Flags().StringVar(&op.Reason, "reason", "", "record this `text` in the audit trail")
	return cmd
}

func (c *cli) resumeCmd() *cobra.Command {
	op := api.Operation{Kind: api.OpResume}
	return withOlderPaths(&op, c.stackOperation(&op, "resume STACK", "Resume deploying commits to a stack",
		`Resume a suspended stack and deploy the newest accepted revision.`,
		"  gitopsctl resume shop"))
}

// withOlderPaths adds --force to a command that deploys a revision which was accepted earlier.
func withOlderPaths(op *api.Operation, cmd *cobra.Command) *cobra.Command {
	cmd.Flags().BoolVar(&op.Force, "force", false, "go ahead although a service would get a host path with older files")
	return cmd
}

// stackOperation makes a command that is one operation on a stack, or, where its use says so, on one of the stack's services.
func (c *cli) stackOperation(op *api.Operation, use, short, long, example string) *cobra.Command {
	names, services := stackNames, strings.Contains(use, "[/SERVICE]")
	if services {
		names = serviceNames
	}
	return &cobra.Command{
		Use: use, Short: short, Long: long + "\n\nExit codes: 0 success, 2 error.",
		Example:           example,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.complete(oneOf(names)),
		RunE: c.running(func(ctx context.Context, args []string) error {
			op.Stack = strings.Join(args, "")
			if services {
				op.Stack, op.Service, _ = strings.Cut(op.Stack, "/")
			}
			if len(args) > 0 && op.Stack == "" { // an unset shell variable must not select all stacks
				return api.Invalidf("%s needs a stack name, but the argument has none", op.Kind)
			}
			return c.operate(ctx, *op)
		}),
	}
}
