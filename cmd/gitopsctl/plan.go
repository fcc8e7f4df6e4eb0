package main

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
)

type planOptions struct {
	render   renderOptions
	revision string
	source   string
}

func (c *cli) planCmd() *cobra.Command {
	var o planOptions
	cmd := &cobra.Command{
		Use:   "plan [PATH | --revision REF]",
		Short: "What a revision would change, and what policy says of it; nothing is run",
		Long: `What a revision would change: which tasks start, stop and are replaced, on which nodes, which fields differ, what policy says.

Of a PATH (the root of a checkout, or the directory in it that the source's path names) the files are read here, as they are now, committed or not.
Of a --revision (a branch, a tag, refs/pull/7/head or a commit) the daemon fetches it, plans it and forgets it. With neither, it is the newest
commit that the source follows.

-o wide lists the restrictions that nobody wrote, too; -o markdown prints a comment for a pull request.

Exit codes: 0 no difference, 1 differences, 2 error or denied.`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			o.render.path = strings.Join(args, "")
			if o.render.path != "" && o.revision != "" {
				return errors.New("plan takes a PATH or a --revision, not both")
			}
			return c.plan(cmd.Context(), o)
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.revision, "revision", "", "plan this `ref` or commit of the source")
	f.StringVar(&o.source, "source", "", "the `name` of the source; needed where there are several")
	o.render.flags(f)
	names := c.complete(func(_ []string, st api.Status) []string { return sourceNames(st) })
	_ = cmd.RegisterFlagCompletionFunc("source", names) // fails for a flag that is not there only
	return cmd
}

func (c *cli) plan(ctx context.Context, o planOptions) error {
	if err := c.only("wide", "markdown"); err != nil {
		return err
	}
	ctx, cancel := c.limit(ctx, writeLimit)
	defer cancel()
	var p api.Preview
	var err error
	if o.render.path == "" {
		p, err = c.daemon().PlanRevision(ctx, o.source, o.revision)
	} else {
		p, err = c.planPath(ctx, o)
	}
	if err != nil {
		return err
	}
	switch {
	case c.structured():
		err = c.printData(p)
	case c.output == "markdown":
		report.Markdown(c.out, p)
	default:
		c.textReport().Plan(p)
	}
	switch {
	case err != nil:
		return err
	case p.Denied():
		return exit(exitError)
	case !p.Empty():
		return exit(exitDifferent)
	}
	return nil
}

func (c *cli) planPath(ctx context.Context, o planOptions) (api.Preview, error) {
	if o.source == "" {
		// The source's name is the name of a stack at the root, so it must be known before the files are read.
		st, err := c.daemon().Status(ctx, "")
		if err != nil {
			return api.Preview{}, err
		}
		stacks := slices.DeleteFunc(st.Sources, func(s api.SourceStatus) bool { return s.Policy })
		if len(stacks) == 1 {
			o.source = stacks[0].Name
		}
	}
	o.render.source = o.source
	b, err := o.render.load(ctx)
	if err != nil {
		return api.Preview{}, err
	}
	return c.daemon().PlanBundle(ctx, b)
}
