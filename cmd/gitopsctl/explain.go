package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cluster/status/explain"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (c *cli) explainCmd() *cobra.Command {
	var o policyOptions
	cmd := &cobra.Command{
		Use:   "explain [ID]",
		Short: "Explain a reason ID or policy rule",
		Long: `Explain a reason, problem or policy rule and how to resolve it. Without an ID, list them all. No
daemon is needed. For a custom rule, pass --policy; otherwise the daemon is queried for the
rule's current findings. For a policy rule, it also prints an exemption and how to activate it.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl explain task.unplaced",
		Args:    cobra.MaximumNArgs(1),
		ValidArgsFunction: func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
			var ids []string
			if all, err := o.entries(context.WithoutCancel(cmd.Context())); err == nil && len(args) == 0 {
				for _, e := range all {
					ids = append(ids, e.ID)
				}
			}
			return ids, cobra.ShellCompDirectiveNoFileComp
		},
		RunE: c.running(func(ctx context.Context, args []string) error {
			return c.explain(ctx, o, strings.Join(args, ""))
		}, "name"),
	}
	cmd.Flags().StringVar(&o.source, "policy", "", "also read custom rules from this policy `directory`")
	return cmd
}

// entries are the reasons and problems, and the rules of policy, which tell of themselves.
func (o *policyOptions) entries(ctx context.Context) ([]explain.Entry, error) {
	engine, err := o.engine(ctx)
	if err != nil {
		return nil, err
	}
	all := explain.All()
	for _, r := range engine.Rules() {
		text := r.Reason + "\n\n" + r.WayOut
		if r.File != "" {
			text += "\n\nCustom rule, defined in " + r.File + " of the policy source."
		}
		all = append(all, explain.Entry{ID: r.ID, Title: cmp.Or(r.Title, "custom rule"), Text: strings.TrimSpace(text)})
	}
	slices.SortFunc(all, func(a, b explain.Entry) int { return cmp.Compare(a.ID, b.ID) })
	return all, nil
}

func (c *cli) explain(ctx context.Context, o policyOptions, id string) error {
	all, err := o.entries(ctx)
	if err != nil {
		return err
	}
	if id == "" {
		t := &table{columns: []string{"ID", "MEANING"}}
		for _, e := range all {
			t.add(e.ID, text(e.ID), text(e.Title))
		}
		return c.print(t, all)
	}
	var known []string
	for _, e := range all {
		known = append(known, e.ID)
		if e.ID != id {
			continue
		}
		return c.writeEntry(ctx, e)
	}
	if e, ok := c.found(ctx, id); ok {
		return c.writeEntry(ctx, e)
	}
	return api.NotFoundf("explanation of", id, known)
}

func (c *cli) writeEntry(ctx context.Context, e explain.Entry) error {
	if c.structured() {
		return c.printData(e)
	}
	fmt.Fprintf(c.out, "%s: %s\n\n%s\n", c.paint(report.Bold, report.CleanLine(e.ID)), report.CleanLine(e.Title),
		report.Wrap(report.CleanText(e.Text), 100))
	if isPolicyRule(e.ID) {
		c.writeExemption(ctx, e.ID)
	}
	return nil
}

func isPolicyRule(id string) bool {
	set, _, _ := strings.Cut(id, "/")
	return slices.Contains([]string{policy.Baseline, policy.Restricted, policy.Custom}, set)
}

// exemptionTerm is how long a suggested exemption lasts.
const exemptionTerm = 90 * 24 * time.Hour

// writeExemption prints the entries that exempt a rule's current findings and all else that blocks the same stacks, and
// how to activate them. Without a daemon, it prints a template.
func (c *cli) writeExemption(ctx context.Context, rule string) {
	ctx, cancel := context.WithTimeout(ctx, lookLimit)
	defer cancel()
	status, _ := c.daemon().Status(ctx, "")
	var entries []exemption
	for _, s := range status.Stacks {
		isAsked := func(p manifest.Problem) bool { return p.Rule == rule && p.Severity != manifest.Notice }
		if slices.ContainsFunc(s.Problems, isAsked) {
			selected := slices.DeleteFunc(slices.Clone(s.Problems), func(p manifest.Problem) bool { return !isAsked(p) && !isDenial(p) })
			entries = append(entries, exemptionsFor(s.Source, s.Name, selected)...)
		}
	}
	if len(entries) == 0 { // no deployed commit has this finding
		entries = []exemption{{Rule: rule, Stack: "STACK", Service: "SERVICE"}}
	}
	for i := range entries {
		entries[i].Reason, entries[i].Until = "WHY IT IS NEEDED", time.Now().Add(exemptionTerm).Format(time.DateOnly)
	}
	info, _ := api.GetPolicy.Call(ctx, c.daemon(), struct{}{})
	if info.Source == "" {
		fmt.Fprintf(c.out, "\nTo allow it anyway, run this on the server:\n\n  sudo gitopsctl policy exempt %s --reason TEXT\n",
			report.CleanLine(entries[0].Stack))
	}
	c.writeExemptions(info, entries)
}

// found explains a rule by what it said of the stacks that there are. A daemon that does not answer found nothing.
func (c *cli) found(ctx context.Context, rule string) (explain.Entry, bool) {
	ctx, cancel := context.WithTimeout(ctx, lookLimit)
	defer cancel()
	st, err := c.daemon().Status(ctx, "")
	if err != nil {
		return explain.Entry{}, false
	}
	var said []string
	for _, s := range st.Stacks {
		for _, p := range s.Problems {
			if p.Rule == rule {
				said = append(said, p.String())
			}
		}
	}
	text := "Findings in the current stacks:\n\n" + strings.Join(said, "\n") +
		"\n\nIts rationale and remediation are in the policy source: " +
		"`gitopsctl explain " + rule + " --policy DIRECTORY` shows them."
	return explain.Entry{ID: rule, Title: "custom rule", Text: text}, len(said) > 0
}
