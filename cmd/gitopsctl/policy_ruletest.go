package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/policy"
)

// printedLines shows what rules print as notes.
type printedLines struct{ c *cli }

func (p printedLines) Write(text []byte) (int, error) {
	p.c.note("print: %s", strings.TrimSpace(string(text)))
	return len(text), nil
}

func (c *cli) policyTestCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "test DIRECTORY",
		Short: "Run the tests of custom rules",
		Long: `Check a policy directory as the daemon does, and run its *_test.rego files with OPA's test runner.
What a test or rule prints is shown below the test. No daemon is needed.

With -o json, the output is a list of {"name", "file", "line", "outcome", "message", "output"}.

Exit codes: 0 all tests pass, 1 a test fails, 2 the policy has an error or no tests.`,
		Example: "  gitopsctl policy test .",
		Args:    cobra.ExactArgs(1),
		RunE:    c.running(func(ctx context.Context, args []string) error { return c.policyTest(ctx, args[0]) }),
	}
}

func (c *cli) policyTest(ctx context.Context, dir string) error {
	ctx, cancel := c.limit(ctx, 0)
	defer cancel()
	engine, err := (&policyOptions{source: dir}).engine(ctx)
	if err != nil {
		return err
	}
	results, err := engine.Test(ctx, os.DirFS(dir))
	if err != nil {
		return err
	}
	if len(results) == 0 {
		return fmt.Errorf("%s has no tests; add a file named *_test.rego with rules named test_*", dir)
	}
	if c.structured() {
		err = c.printData(results)
	} else {
		c.writeTestResults(results)
	}
	if err == nil && slices.ContainsFunc(results, policy.TestResult.HasFailed) {
		return exit(exitDifferent)
	}
	return err
}

func (c *cli) writeTestResults(results []policy.TestResult) {
	passed := 0
	for _, r := range results {
		fmt.Fprintln(c.out, report.CleanLine(fmt.Sprintf("%-5s %s:%d %s", strings.ToUpper(r.Outcome), r.File, r.Line, r.Name)))
		if r.Message != "" {
			fmt.Fprintln(c.out, "      "+report.CleanLine(r.Message))
		}
		for line := range strings.Lines(r.Output) {
			fmt.Fprintln(c.out, "      print: "+report.CleanLine(line))
		}
		if r.Outcome == "pass" {
			passed++
		}
	}
	fmt.Fprintf(c.out, "%d of %s passed\n", passed, plural(len(results), "test"))
}
