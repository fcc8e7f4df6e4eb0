package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cmd/internal/await"
	"github.com/gitopsd/gitopsd/reconcile/state"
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
	if err := c.awaitStopped(ctx, op.Stack, op.Service); err != nil {
		return fmt.Errorf("the stop is recorded, but not complete: %w", err)
	}
	return c.printResult(res)
}

// awaitStopped waits until the tasks of a stack or service, or the containers of a joined service, have exited.
func (c *cli) awaitStopped(ctx context.Context, stack, service string) error {
	st, _ := c.daemon().Status(ctx, stack) // a new stack has none; await.Stopped reports other errors
	if _, joined := resolveJoined(st.Stacks, stack+"/"+service); joined == "" {
		return await.Stopped(ctx, c.daemon(), stack, service)
	}
	for {
		stats, err := api.GetStats.Call(ctx, c.daemon(), api.StatsQuery{Stack: stack})
		if err != nil {
			return err
		}
		if nodes := state.Keys(stats.Errors); len(nodes) > 0 {
			return fmt.Errorf("node %s: %s", nodes[0], stats.Errors[nodes[0]])
		}
		if !slices.ContainsFunc(stats.Containers, func(s api.ContainerStats) bool { return s.Container == service }) {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(topInterval):
		}
	}
}

func (c *cli) startCmd() *cobra.Command {
	return c.stackOperation(&api.Operation{Kind: api.Start.Kind}, "start STACK[/SERVICE]",
		"Start a stopped stack or service",
		`Start new tasks of the current revision for what stop has stopped. Use status to follow them.`,
		"  gitopsctl start shop/worker")
}
