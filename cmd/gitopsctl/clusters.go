package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cmd/internal/contexts"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// This file holds the commands' work on several clusters at once.

// allContexts returns a cli for each remote context, and for the local socket if it exists.
func (c *cli) allContexts() ([]*cli, error) {
	if c.context != "" {
		return nil, errors.New("use either --context or --all-contexts")
	}
	file, err := contexts.Load(c.getenv)
	if err != nil {
		return nil, err
	}
	var out []*cli
	for _, name := range file.Names() {
		if _, err := os.Stat(c.socket); name != contexts.Local || !errors.Is(err, os.ErrNotExist) {
			one := *c
			one.context, one.client = name, nil
			out = append(out, &one)
		}
	}
	if len(out) == 0 {
		return nil, errors.New("there are no contexts; add one with `gitopsctl context add`")
	}
	return out, nil
}

// inParallel calls f for each context, so that one that does not answer delays no other.
func inParallel(all []*cli, f func(i int, one *cli)) {
	var group sync.WaitGroup
	for i, one := range all {
		group.Go(func() {
			defer one.daemon().Close()
			f(i, one)
		})
	}
	group.Wait()
}

func errorText(err error) string {
	if errors.Is(err, context.DeadlineExceeded) {
		return "timed out"
	}
	return report.CleanLine(err.Error())
}

type contextStatus struct {
	Context string      `json:"context"`
	Error   string      `json:"error,omitempty"`
	Stale   bool        `json:"stale,omitzero"`
	Status  *api.Status `json:"status,omitempty"` // nil after an error, or if the cluster lacks the stack
}

func (c *cli) statusOfAllContexts(ctx context.Context, target string, strict bool) error {
	all, err := c.allContexts()
	if err = errors.Join(err, c.only("wide", "name")); err != nil {
		return err
	}
	ctx, cancel := c.limit(ctx, readLimit)
	defer cancel()
	results := make([]contextStatus, len(all))
	inParallel(all, func(i int, one *cli) {
		st, err := one.statusOf(ctx, target)
		results[i] = contextStatus{Context: one.context, Stale: one.daemon().Age() > api.StaleAfter}
		if err == nil {
			results[i].Status = &st
		} else if target == "" || api.KindOf(err) != api.NotFound {
			results[i].Error = errorText(err)
		}
	})
	if !slices.ContainsFunc(results, func(r contextStatus) bool { return r.Status != nil || r.Error != "" }) {
		return fmt.Errorf("no context has %s", target)
	}
	hasNodes := slices.ContainsFunc(results, func(r contextStatus) bool {
		return r.Status != nil && slices.ContainsFunc(r.Status.Stacks, isListed)
	})
	t, code := stackTableWith(c, nil, hasNodes), exitOK
	t.columns = append([]string{"CONTEXT"}, t.columns...)
	var warnings []api.Concern
	for _, r := range results {
		var own []api.Concern
		var stacks []status.StackStatus
		if r.Status != nil {
			own, stacks = concernsFrom(r.Status.Concerns, api.SeverityWarning), r.Status.Stacks
		}
		code = max(code, statusCode(own, r.Stale, strict))
		for _, w := range api.Causes(own) {
			w.CausedBy = "" // another context may have the same subject
			w.Title = r.Context + ": " + w.Title
			warnings = append(warnings, w)
		}
		for i, row := range stackTableWith(c, stacks, hasNodes).rows {
			t.add(r.Context+"/"+stacks[i].Name, append([]cell{text(r.Context)}, row...)...)
		}
		if r.Error != "" {
			code = exitError
			c.note("gitopsctl: context %s: %s", r.Context, r.Error)
		} else if r.Stale {
			c.note("WARNING: %s: there is no leader, so its data is stale.", r.Context)
		}
	}
	if !c.structured() {
		c.writeConcerns(warnings)
	}
	if err := c.print(t, results); err != nil {
		return err
	}
	return exit(code)
}

type contextPlan struct {
	Context string       `json:"context"`
	Error   string       `json:"error,omitempty"`
	Plan    *api.Preview `json:"plan,omitempty"`
}

// planAllContexts plans one commit everywhere. The first cluster that answers resolves a branch to that commit.
func (c *cli) planAllContexts(ctx context.Context, o planOptions) error {
	all, err := c.allContexts()
	if err = errors.Join(err, c.only("wide", "markdown")); err != nil {
		return err
	}
	if o.render.cluster != "" {
		return errors.New("use either --cluster or --all-contexts; each cluster knows its name")
	}
	results, code := make([]contextPlan, len(all)), exitOK
	for i, one := range all {
		ctx, cancel := c.limit(ctx, writeLimit)
		p, err := one.preview(ctx, o)
		one.daemon().Close()
		cancel()
		results[i].Context = one.context
		if err != nil {
			results[i].Error, code = errorText(err), exitError
			continue
		}
		results[i].Plan, code = &p, max(code, planCode(p))
		if o.render.path == "" {
			o.revision = p.Revision.Commit
		}
	}
	if c.structured() {
		return errors.Join(c.printData(results), exit(code))
	}
	for i, r := range results {
		if i > 0 {
			fmt.Fprintln(c.out)
		}
		if c.output == "markdown" {
			fmt.Fprintf(c.out, "## Context `%s`\n\n", r.Context)
		} else {
			fmt.Fprintln(c.out, c.paint(report.Bold, "Context "+r.Context))
		}
		switch {
		case r.Plan == nil:
			fmt.Fprintln(c.out, "Not planned.")
			c.note("gitopsctl: context %s: %s", r.Context, r.Error)
		case c.output == "markdown":
			report.Markdown(c.out, *r.Plan)
		default:
			c.textReport().Plan(*r.Plan)
		}
	}
	return exit(code)
}

// loadForEachCluster is like load. If gitops.yaml lists clusters and the options name none, the result
// has the stacks and problems of all clusters.
func (o renderOptions) loadForEachCluster(ctx context.Context) (*manifest.Bundle, error) {
	var names []string
	if opts, _, err := o.options(ctx); err == nil && o.cluster == "" { // load reports the errors
		if l, _, err := render.Open(ctx, opts); err == nil {
			names = l.PossibleClusters()
		}
	}
	if len(names) == 0 || slices.Equal(names, []string{""}) {
		return o.load(ctx)
	}
	out, clusters := &manifest.Bundle{}, map[manifest.Problem][]string{}
	for _, o.cluster = range names {
		b, err := o.load(ctx)
		if err != nil {
			return nil, err
		}
		for _, f := range b.Found {
			if !slices.ContainsFunc(out.Found, func(g manifest.FoundStack) bool { return g.Name == f.Name }) {
				out.Found = append(out.Found, f)
			}
		}
		for _, p := range b.Problems {
			clusters[p] = append(clusters[p], cmp.Or(o.cluster, "without a name"))
		}
	}
	for p, in := range clusters {
		if len(in) < len(names) {
			p.Message += " (in cluster " + strings.Join(in, ", ") + ")"
		}
		out.Problems = append(out.Problems, p)
	}
	manifest.SortProblems(out.Problems)
	return out, nil
}

// clusterFlag returns the gitopsd flag that gives a joining node the cluster's name, or "".
func (c *cli) clusterFlag(ctx context.Context) string {
	ctx, cancel := c.limit(ctx, readLimit)
	defer cancel()
	info, _ := api.ListValues.Call(ctx, c.daemon(), api.ValuesQuery{})
	if info.Cluster == "" {
		return ""
	}
	return " --cluster " + manifest.ShellWord(report.CleanLine(info.Cluster))
}
