package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (c *cli) validateCmd() *cobra.Command {
	var o renderOptions
	cmd := &cobra.Command{
		Use:   "validate PATH",
		Short: "Check Compose files for errors",
		Long: `Render the Compose files in a directory, or one file, as the daemon would render a commit, and
list each problem with its file and line. Files that Git ignores are left out. No daemon is needed,
so stored variables count as unset; "gitopsctl plan" checks with them. Each cluster in
gitops.yaml is checked with its overrides, unless --cluster names one.

With -o json, the output is {"problems": [{"severity", "rule", "stack", "service", "file", "line", "message"}]}.

Exit codes: 0 no errors, 1 errors found, 2 the files could not be read.`,
		Example: `  gitopsctl validate .
  gitopsctl validate shop/compose.yaml --var TAG=1.4 --profile debug`,
		Args: cobra.ExactArgs(1),
		RunE: c.running(func(ctx context.Context, args []string) error {
			o.path = args[0]
			return c.validate(ctx, o)
		}),
	}
	o.flags(cmd.Flags())
	o.ignoredEnvFlag(cmd.Flags())
	return cmd
}

func (c *cli) validate(ctx context.Context, o renderOptions) error {
	ctx, cancel := c.limit(ctx, 0)
	defer cancel()
	b, err := o.loadForEachCluster(ctx)
	if err != nil {
		return err
	}
	for i, p := range b.Problems {
		if p.Rule == manifest.RuleAutomationConflict { // a cluster only warns, so that an upgrade blocks no source
			b.Problems[i].Severity = manifest.Error
		}
	}
	if c.structured() {
		err = c.printData(struct {
			Problems []manifest.Problem `json:"problems"`
		}{list(b.Problems)})
	} else {
		c.writeProblems(b.Problems)
		c.note("%s", foundSummary(b.Problems, "stack", len(b.Found)))
	}
	if err == nil && manifest.HasErrors(b.Problems) {
		return exit(exitDifferent)
	}
	return err
}

// foundSummary counts what was read and what was found.
func foundSummary(ps []manifest.Problem, thing string, n int) string {
	count := map[manifest.Severity]int{}
	for _, p := range ps {
		count[p.Severity]++
	}
	return fmt.Sprintf("%s: %s, %s, %s", plural(n, thing), plural(count[manifest.Error], "error"),
		plural(count[manifest.Warn], "warning"), plural(count[manifest.Notice], "notice"))
}
