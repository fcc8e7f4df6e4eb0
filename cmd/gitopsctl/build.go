package main

import (
	"bufio"
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
)

func (c *cli) buildCmd() *cobra.Command {
	return parent("build", "Inspect and retry image builds", `List image builds, read their output and retry them.
A server with BuildKit builds the images of an accepted revision before it is deployed.`,
		c.buildListCmd(), c.buildLogsCmd(), c.buildRetryCmd())
}

func (c *cli) buildListCmd() *cobra.Command {
	query := func(client *api.Client, ctx context.Context) ([]api.BuildInfo, error) {
		return api.ListBuilds.Call(ctx, client, api.StackQuery{})
	}
	head := table{
		columns: []string{"ID", "SERVICE", "REVISION", "STATE", "NODE", "SINCE"},
		wide:    []string{"PLATFORM", "DIGEST", "ERROR"},
	}
	cmd := listCmd(c, "List image builds", "List the builds of current and retained revisions, latest first.",
		head, query,
		func(t *table, b api.BuildInfo) {
			t.add(b.ID, text(fmt.Sprintf("%.12s", b.ID)), text(b.Stack+"/"+b.Service), text(revision(b.Revision)),
				word(string(b.Phase)), text(b.NodeName), text(c.when(b.Since)),
				text(b.Platform), text(b.Digest), text(b.Error))
		})
	cmd.Example = "  gitopsctl build ls"
	return cmd
}

func (c *cli) buildLogsCmd() *cobra.Command {
	var q api.BuildLogQuery
	var follow bool
	cmd := &cobra.Command{
		Use:   "logs STACK[/SERVICE]",
		Short: "Print the output of a build",
		Long: `Print the output of the latest build of a stack or service.

Exit codes: 0 success, 2 error.`,
		Example:           "  gitopsctl build logs shop/api --follow",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.complete(oneOf(stackNames)),
		RunE: c.running(func(ctx context.Context, args []string) error {
			if !follow {
				limited, cancel := c.limit(ctx, readLimit)
				defer cancel()
				ctx = limited
			}
			q.Stack, q.Service, _ = strings.Cut(args[0], "/")
			q.Follow = strconv.FormatBool(follow)
			return c.printBuildLog(ctx, q)
		}),
	}
	cmd.Flags().BoolVarP(&follow, "follow", "f", false, "keep printing until the build ends")
	cmd.Flags().StringVar(&q.ID, "id", "", "`ID` of an earlier build")
	return cmd
}

func (c *cli) printBuildLog(ctx context.Context, q api.BuildLogQuery) error {
	body, err := api.BuildLog.Open(ctx, c.daemon(), q)
	if err != nil {
		return err
	}
	defer body.Close()
	lines := bufio.NewScanner(body)
	lines.Buffer(nil, 1<<20)
	all := []string{}
	for lines.Scan() {
		if c.structured() {
			all = append(all, lines.Text())
			continue
		}
		fmt.Fprintln(c.out, report.CleanLine(lines.Text()))
		if err := c.flush(); err != nil {
			return err
		}
	}
	if lines.Err() != nil || !c.structured() {
		return lines.Err()
	}
	return c.printData(all)
}

func (c *cli) buildRetryCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "retry STACK",
		Short: "Run the failed builds of a stack again",
		Long: `Run the failed builds of a stack again now, also those that await their next attempt. A commit that
changes the inputs of a build needs no retry.

Exit codes: 0 success, 2 error.`,
		Example:           "  gitopsctl build retry shop",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.complete(oneOf(stackNames)),
		RunE: c.running(func(ctx context.Context, args []string) error {
			return c.operate(ctx, api.RetryBuilds.With(api.Operation{Stack: args[0]}, struct{}{}))
		}),
	}
}
