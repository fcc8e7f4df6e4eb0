package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// waitExitCodes is the help on the exit codes of retry and rollback.
const waitExitCodes = `Exit codes: 0 success, 2 error. With --wait: 0 Deployed, 3 RolledBack, 4 action required,
5 timeout.`

func (c *cli) retryCmd() *cobra.Command {
	op := api.Operation{Kind: api.OpRetry}
	var wait bool
	cmd := &cobra.Command{
		Use:   "retry STACK[/SERVICE]",
		Short: "Try again whatever has failed in a stack",
		Long: `Try again after fixing a cause outside Git. The command repeats a rollout that was rolled back,
reruns failed jobs and builds, and replaces the tasks of services that have stalled or keep failing.
It leaves everything else running. A scheduled job runs again only if you name it. If nothing fails
in a stack that you rolled back, the stack follows Git again. To get an image that you have rebuilt
under the same tag, use refresh instead.

` + waitExitCodes,
		Example: "  gitopsctl retry shop --wait\n" +
			"  gitopsctl retry shop/web",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.complete(oneOf(serviceNames)),
		RunE: c.running(func(ctx context.Context, args []string) error {
			op.Stack, op.Service, _ = strings.Cut(args[0], "/")
			return c.deploy(ctx, op, wait)
		}),
	}
	cmd.Flags().BoolVar(&wait, "wait", false, "wait for the outcome")
	return withOlderPaths(&op, cmd)
}

// deploy performs an operation that starts a deployment, and optionally waits for its outcome.
func (c *cli) deploy(ctx context.Context, op api.Operation, wait bool) error {
	if !wait {
		return c.operate(ctx, op)
	}
	res, err := c.write(ctx, op)
	if err != nil {
		return err
	}
	c.noteWrapped(api.ShortCommits(res.Message))
	return c.waitForDeployment(ctx, op.Stack, res)
}

// waitForDeployment is awaitDeployment within the time limit.
func (c *cli) waitForDeployment(ctx context.Context, stack string, res api.Result) error {
	limited, cancel := c.limit(ctx, waitLimit)
	defer cancel()
	err := c.awaitDeployment(limited, stack, res)
	if limited.Err() != nil && ctx.Err() == nil {
		c.unfinished(ctx, syncOptions{target: stack, isStack: true})
		return exitCode{exitTimeout, fmt.Errorf("timed out; the rollout continues: see `gitopsctl status %s`", stack)}
	}
	return err
}

// errNotApplied means that the awaited revision has yet to pass an approval, a build or a sync window.
var errNotApplied = errors.New("the revision is not applied")

// awaitDeployment reports the outcome of the release that an operation has applied. Neither the pin of a rollback nor
// a newer commit that is held counts against it.
func (c *cli) awaitDeployment(ctx context.Context, stack string, res api.Result) error {
	var p api.Progress
	printed := progressLog{}
	err := c.until(ctx, stack, res.Index, func(st api.Status) (bool, error) {
		p = st.AppliedProgress(stack)
		if res.Revision.Commit != "" && p.Revision.Commit != res.Revision.Commit {
			return false, errNotApplied
		}
		if what := printed.next(p); what != "" {
			c.noteWrapped(stack + ": " + what)
		}
		return p.End != "", nil
	})
	if errors.Is(err, errNotApplied) {
		return c.await(ctx, []syncPart{{stack: stack, result: res}}, syncOptions{})
	}
	if err != nil {
		return err
	}
	return c.reportEnds(ctx, []api.Progress{p}, nil, nil)
}
