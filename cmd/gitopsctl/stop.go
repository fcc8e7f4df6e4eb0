package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cmd/internal/await"
)

func (c *cli) stopCmd() *cobra.Command {
	op := api.Operation{Kind: api.Stop.Kind}
	cmd := c.stackOperation(&op, "stop STACK[/SERVICE]", "Stop a stack or service until it is started again",
		`Stop the tasks and wait until they have exited. Volumes are kept. Commits, schedules and reboots
do not start them again; only start does.`,
		"  gitopsctl stop shop/worker --reason 'database maintenance'")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		op.Stack, op.Service, _ = strings.Cut(args[0], "/")
		return c.stop(cmd.Context(), op)
	}
	cmd.Flags().StringVar(&op.Reason, "reason", "", "record this `text` in the status and the audit trail")
	cmd.Flags().BoolVar(&op.Force, "new", false, "accept a stack that is not committed yet, so that it does not start")
	return cmd
}

func (c *cli) stop(ctx context.Context, op api.Operation) error {
	if err := c.only(); err != nil {
		return err
	}
	res, err := c.write(ctx, op)
	if err != nil {
		return err
	}
	ctx, cancel := c.limit(ctx, waitLimit)
	defer cancel()
	if err := await.Stopped(ctx, c.daemon(), op.Stack, op.Service); err != nil {
		return fmt.Errorf("the stop is recorded, but not complete: %w", err)
	}
	return c.printResult(res)
}

func (c *cli) startCmd() *cobra.Command {
	return c.stackOperation(&api.Operation{Kind: api.Start.Kind}, "start STACK[/SERVICE]",
		"Start a stopped stack or service",
		`Start new tasks of the current revision for what stop has stopped. Use status to follow them.`,
		"  gitopsctl start shop/worker")
}
