package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/sync/plain"
)

func (c *cli) usageCmd() *cobra.Command {
	var source string
	cmd := &cobra.Command{
		Use:   "usage",
		Short: "Show reserved and used resources by source and stack",
		Long: `Show the CPU and memory that tasks reserve and use now, and the size of their volumes. Previews
count toward their source. With prices in the policy source, COST is for a month at the greater of
reserved and used. A value that could not be measured is "unknown", and so are its sums.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl usage\n  gitopsctl usage --source shop -o json",
		Args:    cobra.NoArgs,
		RunE: c.reading(func(ctx context.Context, _ []string) error {
			used, err := api.GetSourceUsage.Call(ctx, c.daemon(), struct{}{})
			if err != nil {
				return err
			}
			if source != "" {
				used.Sources = slices.DeleteFunc(used.Sources, func(s api.SourceUsage) bool { return s.Source != source })
				if len(used.Sources) == 0 {
					return fmt.Errorf("source %s has no stacks; `gitopsctl usage` lists those that do", source)
				}
			}
			if err := c.printUsage(used); err != nil || c.structured() || source != "" {
				return err
			}
			nodes, _ := api.ListImages.Call(ctx, c.daemon(), api.DiskQuery{}) // a team's token may not see nodes
			for _, n := range nodes {
				if n.BuildCaches > 0 {
					fmt.Fprintf(c.out, "Build caches on %s: %s\n", report.CleanLine(n.Node), plain.Size(n.BuildCaches))
				}
			}
			return nil
		}),
	}
	cmd.Flags().StringVar(&source, "source", "", "only this `source`")
	return cmd
}

func (c *cli) printUsage(used api.UsageReport) error {
	t := table{columns: []string{
		"SOURCE", "STACK", "TASKS", "CPU RESERVED", "CPU USED", "MEMORY RESERVED", "MEMORY USED", "DISK",
	}}
	if p := used.Prices; p.CPU+p.Memory+p.Disk > 0 {
		t.columns = append(t.columns, "COST/MONTH")
	}
	cores := func(n float64) string { return strconv.FormatFloat(n, 'f', 2, 64) }
	money := func(n float64) string { return strings.TrimSpace(cores(n) + " " + used.Prices.Currency) }
	add := func(source, stack string, u api.Consumption) {
		t.add(stack, text(source), text(stack), text(strconv.Itoa(u.Tasks)), text(cores(u.ReservedCores)),
			measuredCell(u.Cores, cores), text(plain.Size(u.ReservedMemory)), measuredCell(u.Memory, plain.Size),
			measuredCell(u.Disk, plain.Size), measuredCell(u.Cost, money))
	}
	for _, s := range used.Sources {
		for _, stack := range s.Stacks {
			add(s.Source, stack.Stack, stack.Consumption)
		}
		if len(s.Stacks) > 1 {
			add(s.Source, "(total)", s.Consumption)
		}
	}
	if err := c.print(&t, used); err != nil || c.structured() {
		return err
	}
	gap := "\n"
	for _, s := range used.Sources {
		if taken := describeQuota(s); taken != "" {
			fmt.Fprintf(c.out, "%sQuota of %s: %s\n", gap, report.CleanLine(s.Source), taken)
			gap = ""
		}
	}
	for _, why := range used.Errors {
		c.note("WARNING: %s", report.CleanLine(why))
	}
	return nil
}

func measuredCell[T any](value *T, format func(T) string) cell {
	if value == nil {
		return cell{"unknown", report.Warn}
	}
	return text(format(*value))
}

func describeQuota(s api.SourceUsage) string {
	var parts []string
	if s.Quota.Tasks > 0 {
		parts = append(parts, fmt.Sprintf("%d of %d tasks", s.QuotaTaken.Tasks, s.Quota.Tasks))
	}
	if s.Quota.CPU > 0 {
		parts = append(parts, fmt.Sprintf("%s of %s CPUs", s.QuotaTaken.CPU, s.Quota.CPU))
	}
	if s.Quota.Memory > 0 {
		parts = append(parts, fmt.Sprintf("%s of %s of memory", s.QuotaTaken.Memory, s.Quota.Memory))
	}
	return strings.Join(parts, ", ")
}

// addScopeFlags adds the flags that limit a credential to a source or a stack.
func addScopeFlags(cmd *cobra.Command, scope *team.Scope, what string) {
	cmd.Flags().StringVar(&scope.Source, "source", "", "the "+what+" is only for this `source`")
	cmd.Flags().StringVar(&scope.Stack, "stack", "", "the "+what+" is only for this `stack`")
}

func scopeCell(s team.Scope) cell {
	return text(cmp.Or(strings.TrimSuffix(s.Source+"/"+s.Stack, "/"), "all"))
}
