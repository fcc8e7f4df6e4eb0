package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (c *cli) renderCmd() *cobra.Command {
	var o renderOptions
	cmd := &cobra.Command{
		Use:   "render PATH [STACK]",
		Short: "Print what the stacks of a directory become",
		Long: `Render a directory as the daemon would render a commit, and print its services as YAML, with the
files that come from ConfigMaps and inline configs. It works for every format. Secrets are masked.
No daemon is needed, so stored variables count as unset. Problems go to standard error.

Exit codes: 0 no errors, 1 errors found, 2 the files could not be read.`,
		Example: `  gitopsctl render .
  gitopsctl render . blog --var TAG=1.4 -o json`,
		Args: cobra.RangeArgs(1, 2),
		RunE: c.running(func(ctx context.Context, args []string) error {
			o.path = args[0]
			return c.render(ctx, o, strings.Join(args[1:], ""))
		}),
	}
	o.flags(cmd.Flags())
	o.ignoredEnvFlag(cmd.Flags())
	return cmd
}

func (c *cli) render(ctx context.Context, o renderOptions, stack string) error {
	ctx, cancel := c.limit(ctx, 0)
	defer cancel()
	b, err := o.load(ctx)
	if err != nil {
		return err
	}
	isOther := func(name string) bool { return stack != "" && name != "" && name != stack }
	problems := slices.DeleteFunc(slices.Clone(b.Problems), func(p manifest.Problem) bool { return isOther(p.Stack) })
	var names []string
	for _, found := range b.Found {
		names = append(names, found.Name)
	}
	if stack != "" && !slices.Contains(names, stack) && !manifest.HasErrors(problems) {
		return fmt.Errorf("%s has no stack %s; use one of: %s", o.path, stack, strings.Join(names, ", "))
	}
	stacks := []api.RenderedStack{}
	for i := range b.Stacks {
		if isOther(b.Stacks[i].Name) {
			continue
		}
		masked, err := api.MaskStack(b.Stacks[i], b.Blobs)
		if err != nil {
			return err
		}
		stacks = append(stacks, masked)
	}
	report.Text{Out: c.err}.Problems(problems)
	c.output = cmp.Or(c.output, "yaml")
	if err := c.printData(map[string]any{"stacks": stacks}); err != nil || !manifest.HasErrors(problems) {
		return err
	}
	return exit(exitDifferent)
}
