package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cmd/internal/await"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

func (c *cli) stopCmd() *cobra.Command {
	op := api.Operation{Kind: api.Stop.Kind}
	cmd := c.stackOperation(&op, "stop STACK[/SERVICE]", "Stop a stack or service until it is started again",
		`Stop the tasks and wait until they have exited. Volumes are kept. Commits, schedules and reboots
do not start them again; only start does. It also takes the name of a task from run -d.`+bareNameHelp,
		"  gitopsctl stop shop/worker --reason 'database maintenance'")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		op.Stack, op.Service, _ = strings.Cut(args[0], "/")
		if oneOffName.MatchString(op.Service) {
			return c.stopOneOff(cmd.Context(), op.Stack, args[0])
		}
		return c.stop(cmd.Context(), op)
	}
	cmd.Flags().StringVar(&op.Reason, "reason", "", "record this `text` in the status and the audit trail")
	cmd.Flags().BoolVar(&op.Force, "new", false, "accept a stack that is not committed yet, so that it waits for adopt or start")
	return c.withBareNames(cmd)
}

func (c *cli) stop(ctx context.Context, op api.Operation) error {
	if err := c.only(); err != nil {
		return err
	}
	res, err := c.write(ctx, op)
	if err != nil {
		return err
	}
	if res.Local { // the node has waited
		return c.printResult(res)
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
	if len(st.Stacks) > 0 && st.Stacks[0].AbsentNode != "" {
		c.note("node %s is unreachable; the stop is recorded, and takes effect when it returns. Ctrl-C ends only this wait",
			st.Stacks[0].AbsentNode)
	}
	host, joined := resolveJoined(st.Stacks, stack+"/"+service)
	if joined == "" {
		return await.Stopped(ctx, c.daemon(), stack, service)
	}
	return await.Stack(ctx, c.daemon(), stack, func(stackStatus status.StackStatus) (string, error) {
		for _, t := range allTasks(api.Status{Stacks: []status.StackStatus{stackStatus}}) {
			if state.ServiceKey(t.Stack, t.Service) != host || t.Node == "" || t.Over() {
				continue
			}
			processes, err := api.ListProcesses.Call(ctx, c.daemon(), api.TaskQuery{Task: t.ID})
			if err != nil {
				return fmt.Sprintf("node %s: %v", t.NodeName, err), nil
			}
			// Without the node's report, the container may be between two starts.
			isRunning := slices.ContainsFunc(processes, func(p api.Process) bool { return p.Container == joined })
			if isRunning || t.OwesStopReport(joined) {
				return fmt.Sprintf("%s has not stopped in task %s on node %s", joined, t.ID, t.NodeName), nil
			}
		}
		return "", nil
	})
}

func (c *cli) startCmd() *cobra.Command {
	op := &api.Operation{Kind: api.Start.Kind}
	cmd := c.stackOperation(op, "start STACK[/SERVICE]",
		"Start a stopped stack or service",
		`Start new tasks of the current revision for what stop has stopped. Use sync --wait to wait for them.

Without a leader, the machine for which a stack is listed resumes the stopped tasks, and names their
version. It refuses if it knows of a newer image, which may have migrated their data.`+bareNameHelp,
		"  gitopsctl start shop/worker")
	cmd.Flags().BoolVar(&op.Force, "force", false,
		"start an ejected stack on its stale data, resume an outdated image without a leader, or release unreadable holds")
	return c.withBareNames(cmd)
}
