package main

import (
	"cmp"
	"context"
	"errors"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

type planOptions struct {
	render   renderOptions
	revision string
	source   string
	node     string
	isPolicy bool

	allContexts bool
}

func (c *cli) planCmd() *cobra.Command {
	var o planOptions
	cmd := &cobra.Command{
		Use:   "plan [PATH | --revision REF]",
		Short: "Preview the changes and policy verdict of a revision",
		Long: `Preview which tasks a revision would start, stop or replace on which nodes, which fields change,
and the policy verdict. Nothing is deployed.

PATH is a local checkout, or the source's directory within it, including uncommitted changes.
An admin also sees which files that Git ignores there differ from what the cluster has.
With --revision, the daemon fetches a branch, tag, pull request ref or commit. With neither, the
newest commit of the source is planned.

For the policy source, or a PATH with --policy, the plan lists the changed settings, and the stacks
that the policy would block or release. It is denied only if the policy has an error.

Use -o wide to include the default hardening and the earlier warnings of unchanged services, or
-o markdown for a pull request comment.

Exit codes: 0 no changes, 1 changes or secrets that were not compared, 2 error or denied.`,
		Example: "  gitopsctl plan .\n" +
			"  gitopsctl plan --revision refs/pull/7/head -o markdown",
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			o.render.path = strings.Join(args, "")
			if o.render.path != "" && o.revision != "" {
				return errors.New("plan takes a PATH or a --revision, not both")
			}
			if o.allContexts {
				return c.planAllContexts(cmd.Context(), o)
			}
			return c.plan(cmd.Context(), o)
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.revision, "revision", "", "plan this `ref` or commit of the source")
	f.StringVar(&o.source, "source", "", "`name` of the source (required if there are several)")
	f.BoolVar(&o.isPolicy, "policy", false, "plan the policy instead of stacks")
	f.BoolVar(&o.allContexts, "all-contexts", false, "plan the same commit or PATH in the cluster of each context")
	f.StringVar(&o.node, "node", "", "leave out the stacks that are listed for another node than the one with this `name`")
	cmd.MarkFlagsMutuallyExclusive("all-contexts", "node")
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
	p, err := c.preview(ctx, o)
	if err != nil {
		return err
	}
	if o.node != "" {
		isListed := func(l api.StackLocation) bool { return l.Node == o.node || l.FormerNode == o.node }
		if err := c.checkNodeName(ctx, o.node, slices.ContainsFunc(p.Listed, isListed)); err != nil {
			return err
		}
		p = p.OnNode(o.node)
	}
	switch {
	case c.structured():
		err = c.printData(p)
	case c.output == "markdown":
		report.Markdown(c.out, p)
	default:
		c.textReport().Plan(p)
	}
	if err != nil {
		return err
	}
	return exit(planCode(p))
}

func planCode(p api.Preview) int {
	switch {
	case p.Denied():
		return exitError
	case !p.Empty():
		return exitDifferent
	}
	return exitOK
}

func (c *cli) preview(ctx context.Context, o planOptions) (api.Preview, error) {
	if o.render.path == "" && !o.isPolicy {
		return c.daemon().PlanRevision(ctx, o.source, o.revision)
	}
	st, err := c.daemon().Status(ctx, "")
	if err != nil {
		return api.Preview{}, err
	}
	if at := slices.IndexFunc(st.Sources, func(s api.SourceStatus) bool { return s.Policy }); at >= 0 {
		if name := st.Sources[at].Name; o.isPolicy || o.source == name {
			return c.previewPolicy(ctx, o, name)
		}
	}
	if o.isPolicy {
		return c.previewPolicy(ctx, o, "")
	}
	// The source's name is the name of a stack at the root, so it must be known before the files are read.
	stacks := slices.DeleteFunc(st.Sources, func(s api.SourceStatus) bool { return s.Policy || api.IsPreviewSource(s.Name) })
	if o.source == "" && len(stacks) == 1 {
		o.source = stacks[0].Name
	}
	o.render.source = o.source
	o.render.hasNoTag = slices.ContainsFunc(stacks, func(s api.SourceStatus) bool {
		return s.Name == o.source && s.Tag+s.TagRange == ""
	})
	if err := c.useStoredValues(ctx, &o.render); err != nil {
		return api.Preview{}, err
	}
	b, err := o.render.load(ctx)
	if err != nil {
		return api.Preview{}, err
	}
	b.Problems = append(b.Problems, c.ignoredProblems(ctx, o.render)...)
	return c.daemon().PlanBundle(ctx, b)
}

// previewPolicy plans a directory or a revision of the policy. source is empty if the cluster has no policy source.
func (c *cli) previewPolicy(ctx context.Context, o planOptions, source string) (api.Preview, error) {
	switch {
	case o.render.path == "" && source == "":
		return api.Preview{}, errors.New("there is no policy source; give the PATH of a policy directory")
	case o.render.path == "":
		return c.daemon().PlanRevision(ctx, source, o.revision)
	}
	src, err := readPolicy(o.render.path)
	if err != nil {
		return api.Preview{}, err
	}
	files := os.DirFS(o.render.path)
	return c.daemon().PlanBundle(ctx, &manifest.Bundle{
		Source: cmp.Or(source, "policy"), Policy: policy.EncodeProposal(src, files), Problems: policy.Notices(files),
	})
}
