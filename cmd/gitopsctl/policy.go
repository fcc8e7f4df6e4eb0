package main

import (
	"context"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// policyOptions say what to judge by.
type policyOptions struct {
	render renderOptions
	source string
	sets   []string
	prints io.Writer // receives what rules print
}

func (c *cli) policyCmd() *cobra.Command {
	return parent("policy", "Check files against policy, and list and test rules",
		`Check files against policy, and list and test its rules. Only exempt and learned need a daemon.`,
		c.policyCheckCmd(), c.policyExemptCmd(), c.policyTestCmd(), c.policyRulesCmd(), c.policyLearnedCmd())
}

func (c *cli) policyCheckCmd() *cobra.Command {
	var o policyOptions
	cmd := &cobra.Command{
		Use:   "check PATH",
		Short: "Check the stacks in a directory against policy",
		Long: `Evaluate policy as the daemon does before it accepts a commit. No daemon is needed. For a stack
that fails to render, its errors are listed instead.

With -o json, the output is {"findings": [{"severity", "rule", "stack", "service", "file", "line", "message"}]}.

Exit codes: 0 no errors, 1 errors found, 2 policy could not be evaluated.`,
		Example: `  gitopsctl policy check .
  gitopsctl policy check . --policy ../policy --set restricted`,
		Args: cobra.ExactArgs(1),
		RunE: c.running(func(ctx context.Context, args []string) error {
			o.render.path = args[0]
			return c.policyCheck(ctx, o)
		}),
	}
	f := cmd.Flags()
	f.StringVar(&o.source, "policy", "", "policy source `directory` with policy.yaml, exemptions.yaml and custom rules")
	f.StringSliceVar(&o.sets, "set", nil, "also enforce this rule `set`, such as restricted")
	o.render.flags(f)
	o.render.ignoredEnvFlag(f)
	return cmd
}

// readPolicy reads a policy directory.
func readPolicy(dir string) (policy.Source, error) {
	if info, err := os.Stat(dir); err != nil {
		return policy.Source{}, plainPathError("read the policy source", dir, err)
	} else if !info.IsDir() {
		return policy.Source{}, fmt.Errorf("read the policy source %s: not a directory", dir)
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return policy.Source{}, plainPathError("read the policy source", dir, err)
	}
	defer root.Close()
	src, err := policy.LoadSource(root.FS())
	if err != nil {
		return src, fmt.Errorf("read the policy source %s: %w", dir, err)
	}
	return src, nil
}

// engine compiles the policy that the options name.
func (o *policyOptions) engine(ctx context.Context) (*policy.Engine, error) {
	if o.source == "" {
		return policy.New(ctx, policy.Options{})
	}
	src, err := readPolicy(o.source)
	if err != nil {
		return nil, err
	}
	engine, err := policy.New(ctx, policy.Options{Source: src, Print: o.prints})
	if err == nil {
		err = engine.Unused()
	}
	if err != nil {
		return nil, fmt.Errorf("policy source %s: %w", o.source, err)
	}
	return engine, nil
}

func (c *cli) policyCheck(ctx context.Context, o policyOptions) error {
	ctx, cancel := c.limit(ctx, 0)
	defer cancel()
	o.prints = printedLines{c}
	engine, err := o.engine(ctx)
	if err != nil {
		return err
	}
	for _, set := range o.sets {
		if set != policy.Baseline && set != policy.Restricted && set != policy.Custom {
			return fmt.Errorf("--set %s: unknown rule set; use %s, %s or %s",
				set, policy.Baseline, policy.Restricted, policy.Custom)
		}
	}
	b, err := o.render.load(ctx)
	if err != nil {
		return err
	}
	var findings []manifest.Problem
	if o.source != "" {
		findings = policy.Notices(os.DirFS(o.source))
	}
	for _, p := range b.Problems {
		if p.Severity == manifest.Error || p.Rule == compose.RuleIgnored ||
			len(b.Found) == 0 { // that nothing was there to judge is no pass
			findings = append(findings, p)
		}
	}
	for _, s := range b.Stacks {
		hard, _ := policy.Harden(s, policy.Defaults{})
		hard, _ = engine.ResolveDockerSockets(hard)
		v, err := engine.Review(ctx, policy.Input{Gate: policy.RevisionGate, Stack: hard, Now: c.now(), Sets: o.sets})
		if err != nil {
			return err
		}
		for _, f := range v.Findings {
			findings = append(findings, f.Problem())
		}
	}
	manifest.SortProblems(findings)
	if c.structured() {
		err = c.printData(struct {
			Findings []manifest.Problem `json:"findings"`
		}{list(findings)})
	} else {
		c.writeProblems(findings)
		c.note("%s", foundSummary(findings, "stack", len(b.Found)))
	}
	if err == nil && manifest.HasErrors(findings) {
		return exit(exitDifferent)
	}
	return err
}

func (c *cli) policyRulesCmd() *cobra.Command {
	var o policyOptions
	cmd := &cobra.Command{
		Use:   "rules",
		Short: "List policy rules",
		Long: `List the built-in rules and, with --policy, custom rules. Run "gitopsctl explain ID" for a rule's
rationale and fix.

Exit codes: 0 success, 2 error.`,
		Example: `  gitopsctl policy rules -o wide`,
		Args:    cobra.NoArgs,
		RunE: c.running(func(ctx context.Context, _ []string) error {
			engine, err := o.engine(ctx)
			if err != nil {
				return err
			}
			rules := engine.Rules()
			t := &table{columns: []string{"RULE", "SET", "TITLE"}, wide: []string{"FIX"}}
			for _, r := range rules {
				t.add(r.ID, text(r.ID), text(r.Set), text(r.Title), text(r.WayOut))
			}
			return c.print(t, list(rules))
		}, "wide", "name"),
	}
	cmd.Flags().StringVar(&o.source, "policy", "", "policy source `directory` with custom rules")
	return cmd
}
