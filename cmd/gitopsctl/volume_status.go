package main

import (
	"cmp"
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain"
)

func (c *cli) volumeStatusCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "status [STACK]",
		Short: "Show whether each piece of data has a backup",
		Long: `List the volumes, data directories, host paths and shared storage of all stacks or one, each with
its size and its last good backup, or why it has none. A size that takes more than a few seconds
to measure appears when you repeat the command.

Exit codes: 0 success, 2 error.`,
		Example:           "  gitopsctl volume status",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.complete(oneOf(stackNames)),
		RunE: c.reading(func(ctx context.Context, args []string) error {
			all, err := api.ListDataStatus.Call(ctx, c.daemon(), api.StackQuery{Stack: strings.Join(args, "")})
			if err != nil {
				return err
			}
			t := table{columns: []string{"DATA", "STACK", "NODE", "SIZE", "LAST BACKUP", "STATE"}, wide: []string{"KIND"}}
			for _, d := range all {
				t.add(cmp.Or(d.Key, d.Name), text(d.Name), text(d.Stack), text(d.Node), text(dataSize(d)),
					text(c.when(d.LastBackup)), dataState(d), text(string(d.Kind)))
			}
			return c.print(&t, list(all))
		}, "wide", "name"),
	}
}

func dataSize(d api.DataStatus) string {
	switch {
	case d.Bytes == nil:
		return ""
	case d.Partial:
		return ">" + plain.Size(*d.Bytes)
	}
	return plain.Size(*d.Bytes)
}

func dataState(d api.DataStatus) cell {
	described := string(d.State)
	if d.Detail != "" {
		described += ": " + d.Detail
	} else if len(d.LeftOut) > 0 {
		described += ", without " + state.ListSome(d.LeftOut)
	}
	switch described = report.CleanLine(described); d.State {
	case api.DataSaved:
		return cell{described, report.Good}
	case api.DataAtRisk:
		return cell{described, report.Bad}
	case api.DataUnsaved:
		return cell{described, report.Warn}
	default:
		return text(described)
	}
}
