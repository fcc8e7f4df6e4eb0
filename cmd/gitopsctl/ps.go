package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

func (c *cli) psCmd() *cobra.Command {
	all := false
	cmd := c.watchable(&cobra.Command{
		Use:   "ps [STACK[/SERVICE]]",
		Short: "List tasks",
		Long: `List the tasks that are running or should be, for all stacks, one stack or one service.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl ps\n" +
			"  gitopsctl ps shop --all",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.complete(oneOf(stackNames)),
	}, func(ctx context.Context, args []string) error { return c.ps(ctx, strings.Join(args, ""), all) })
	cmd.Flags().BoolVarP(&all, "all", "a", false, "include stopping tasks and finished job runs")
	return cmd
}

func (c *cli) ps(ctx context.Context, stack string, all bool) error {
	if err := c.only("wide", "name"); err != nil {
		return err
	}
	ctx, cancel := c.limit(ctx, readLimit)
	defer cancel()
	st, err := c.statusOf(ctx, stack)
	if err != nil {
		return err
	}
	t := taskTable(c, nil, all)
	tasks := []status.TaskStatus{}
	for _, s := range st.Stacks {
		more := taskTable(c, s.Services, all)
		t.rows, t.names = append(t.rows, more.rows...), append(t.names, more.names...)
		for _, svc := range s.Services {
			if c.isTable() {
				addUnplaced(t, svc)
			}
			for _, k := range svc.Tasks {
				if all || listed(svc, k) {
					tasks = append(tasks, k)
				}
			}
		}
	}
	if c.isTable() {
		c.noteConcerns(slices.DeleteFunc(concernsFrom(st.Concerns, api.SeverityWarning), func(concern api.Concern) bool {
			return concern.Kind != api.ConcernService
		})...)
	}
	return c.print(t, tasks)
}

// addUnplaced adds a row for the tasks of a service that fit on no node, and therefore do not exist yet.
func addUnplaced(t *table, svc status.ServiceStatus) {
	missing := svc.Desired
	for _, k := range svc.Tasks {
		if k.Desired != state.DesiredStop {
			missing--
		}
	}
	if svc.Reason.ID != catalog.TaskUnplaced || missing <= 0 {
		return
	}
	name := fmt.Sprintf("%s (%s)", state.ServiceKey(svc.Stack, svc.Name), plural(missing, "task"))
	t.add(name, text(name), text(""), cell{"unschedulable", report.Bad}, text(""), text(""), text(""), text(svc.Reason.ID),
		text(string(state.DesiredRun)), text(svc.Image), text(revision(svc.Revision)))
}
