package main

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func (c *cli) siteCheckCmd() *cobra.Command {
	var options api.SiteCheck
	cmd := &cobra.Command{
		Use:   "check [STACK]",
		Short: "Request all sites now, and show their answers",
		Long: `Request the sites of all stacks or of one: routes, the hosts of Traefik, Caddy and nginx, published
web ports, and declared checks. Deployments send the same requests.

With --accept, the failing answers of the stack's sites count as working from now on. If the stack
was rolled back for such an answer, it is deployed again. It also ends the warning about a published
port that is closed beside a working one.

Exit codes: 0 no site fails, 1 a site fails or its certificate is an error, 2 error.`,
		Example: "  gitopsctl check\n" +
			"  gitopsctl check shop --accept",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.complete(oneOf(stackNames)),
		RunE: c.running(func(ctx context.Context, args []string) error {
			return c.checkSites(ctx, strings.Join(args, ""), options)
		}),
	}
	cmd.Flags().BoolVar(&options.Accept, "accept", false, "declare the failing answers to be intended")
	return cmd
}

func (c *cli) checkSites(ctx context.Context, stack string, options api.SiteCheck) error {
	res, err := c.write(ctx, api.CheckSites.With(api.Operation{Stack: stack}, options))
	if err != nil {
		return err
	}
	limited, cancel := c.limit(ctx, readLimit)
	defer cancel()
	var status api.Status
	err = c.until(limited, stack, res.Index, func(st api.Status) (bool, error) {
		status = st
		return true, nil
	})
	if err != nil {
		return err
	}
	if options.Accept {
		c.noteWrapped(res.Message)
	}
	var sites []state.Site
	for _, s := range status.Stacks {
		sites = append(sites, s.Sites...)
	}
	if undone := c.findUndoneFor(limited, stack, sites, options); undone != "" {
		return c.operate(ctx, api.Operation{Kind: api.OpRetry, Stack: undone})
	}
	if len(sites) == 0 && c.isTable() {
		if !options.Accept { // which also applies to ports
			c.note("no site was found; declare one with `x-gitops: {check: URL}`")
		}
		return nil
	}
	if err := c.print(c.siteTable(sites), list(sites)); err != nil {
		return err
	}
	if c.isTable() {
		c.noteUnwatched(sites)
	}
	if slices.ContainsFunc(sites, func(s state.Site) bool { return s.Grade == state.SiteFailing || s.HasCertificateError() }) {
		return exit(exitDifferent)
	}
	return nil
}

// findUndoneFor returns the stack whose answers were accepted if it was rolled back, or else another one that was for
// one of its sites, or "".
func (c *cli) findUndoneFor(ctx context.Context, stack string, sites []state.Site, options api.SiteCheck) (undone string) {
	if !options.Accept {
		return ""
	}
	all, _ := c.statusOf(ctx, "") // the answers are accepted in any case
	for _, s := range all.Stacks {
		verdict := all.VerdictOf(s.Name)
		isCause := func(site state.Site) bool { return site.URL == verdict.Reason.Cause.Site }
		isForAnswer := verdict.Reason.Cause.Site != "" || verdict.Reason.Cause.Task == "" // not for a crash
		if verdict.End == api.EndRolledBack && isForAnswer && (s.Name == stack || undone == "" && slices.ContainsFunc(sites, isCause)) {
			undone = s.Name
		}
	}
	return undone
}

func (c *cli) siteTable(sites []state.Site) *table {
	t := &table{columns: []string{"SITE", "SERVICE", "THROUGH", "ANSWER", "RESULT", "SAME SINCE"}}
	for _, s := range sites {
		t.add(s.URL, text(s.URL), text(state.ServiceKey(s.Stack, s.Service)), text(s.Proxy), text(string(s.Answer)),
			display(s.Display), text(c.when(cmp.Or(s.Changed, s.Asked))))
	}
	return t
}

// noteUnwatched says why sites are not watched, in one line for each reason.
func (c *cli) noteUnwatched(sites []state.Site) {
	byReason := map[string][]string{}
	for _, s := range sites {
		if s.NotWatched != "" && !slices.Contains(byReason[s.NotWatched], s.URL) {
			byReason[s.NotWatched] = append(byReason[s.NotWatched], s.URL)
		}
	}
	for _, why := range state.Keys(byReason) {
		c.noteWrapped(strings.Join(byReason[why], ", ") + ": not watched: " + why)
	}
}
