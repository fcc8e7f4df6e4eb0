package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
)

func (c *cli) diffCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "diff [STACK]",
		Short: "Show drift from the applied revision",
		Long: `Compare the running tasks with the applied revision, field by field. To preview a new revision,
use plan.

Exit codes: 0 no drift, 1 drift found, 2 error.`,
		Example:           "  gitopsctl diff shop",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.complete(oneOf(stackNames)),
		RunE: func(cmd *cobra.Command, args []string) error {
			return c.diff(cmd.Context(), strings.Join(args, ""))
		},
	}
}

func (c *cli) diff(ctx context.Context, stack string) error {
	if err := c.only("name"); err != nil {
		return err
	}
	ctx, cancel := c.limit(ctx, readLimit)
	defer cancel()
	ds, err := c.daemon().Drift(ctx, stack)
	if err != nil {
		return err
	}
	switch {
	case c.structured():
		err = c.printData(list(ds))
	case c.output == "name":
		for _, d := range ds {
			fmt.Fprintln(c.out, cleanLine(d.Task))
		}
	default:
		for _, d := range ds {
			c.writeDrift(d)
		}
		if len(ds) == 0 {
			c.note("no drift: the running tasks match the applied revisions")
		}
	}
	if err == nil && len(ds) > 0 {
		return exit(exitDifferent)
	}
	return err
}

func (c *cli) writeDrift(d api.TaskDrift) {
	what := "not corrected: the stack sets drift: report"
	switch {
	case d.Healed:
		what = "will be corrected"
	case d.Service == "":
		what = "not corrected: not managed by gitopsd"
	}
	where := ""
	if node := cmp.Or(d.NodeName, d.Node); node != "" {
		where = " on " + cleanLine(node)
	}
	fmt.Fprintf(c.out, "%s%s (%s)\n", c.paint(bold, cleanLine(d.Task)), where, what)
	for _, f := range d.Drift {
		path := ""
		if f.Path != "" {
			path = " " + cleanLine(f.Path)
		}
		fmt.Fprintf(c.out, "  %s%s\n", c.paint(warn, cleanLine(f.Kind)), path)
		if f.Want != "" || f.Have != "" {
			fmt.Fprintln(c.out, c.paint(bad, "    - "+dash(cleanLine(f.Want))))
			fmt.Fprintln(c.out, c.paint(good, "    + "+dash(cleanLine(f.Have))))
		}
	}
}
