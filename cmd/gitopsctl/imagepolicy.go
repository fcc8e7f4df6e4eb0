package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
)

func (c *cli) imageScansCmd() *cobra.Command {
	var details bool
	cmd := &cobra.Command{
		Use:   "scans [STACK]",
		Short: "List the vulnerability scans of the running images",
		Long: `List the latest vulnerability scan of each running image. images.yaml in the policy source
turns scanning on.

Exit codes: 0 all passed, 1 an image is vulnerable, pending or could not be scanned, 2 error.`,
		Example: "  gitopsctl image scans\n  gitopsctl image scans shop --findings",
		Args:    cobra.MaximumNArgs(1),
		RunE: c.reading(func(ctx context.Context, args []string) error {
			scans, err := api.ListImageScans.Call(ctx, c.daemon(), api.StackQuery{Stack: strings.Join(args, "")})
			if err == nil {
				err = c.print(c.scanTable(scans, details), list(scans))
			}
			if err == nil && slices.ContainsFunc(scans, func(s api.ImageScan) bool { return s.Outcome != api.ScanPassed }) {
				return exit(exitDifferent)
			}
			return err
		}, "wide"),
	}
	cmd.Flags().BoolVar(&details, "findings", false, "list each vulnerability")
	return cmd
}

func (c *cli) scanTable(scans []api.ImageScan, details bool) *table {
	t := &table{columns: []string{"SERVICE", "IMAGE", "FINDINGS", "SCANNED", "OUTCOME"}, wide: []string{"DIGEST"}}
	if details {
		t.columns = []string{"SERVICE", "ID", "SEVERITY", "PACKAGE", "FIXED IN"}
	}
	for _, s := range scans {
		name, outcome, count := s.Stack+"/"+s.Service, s.Outcome, strconv.Itoa(len(s.Findings)+s.Omitted)
		if s.Error != "" {
			outcome += ": " + s.Error
		}
		if s.Scanned.IsZero() {
			count = ""
		}
		if !details {
			t.add(name, text(name), text(s.Image), text(count), text(c.when(s.Scanned)), text(outcome), text(s.Digest))
			continue
		}
		if s.Outcome == api.ScanFailed || s.Outcome == api.ScanPending {
			t.add(name, text(name), text(s.Outcome), text(""), text(""), text(""), text(s.Digest))
		}
		for _, f := range s.Findings {
			if f.Exempt {
				f.Severity += " (exempt)"
			}
			t.add(name, text(name), text(f.ID), text(f.Severity), text(f.Package), text(f.FixedIn), text(s.Digest))
		}
	}
	return t
}

func (c *cli) policyLearnedCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "learned [STACK]",
		Short: "Propose runtime rules from the programs that services ran",
		Long: `Print entries for runtime.yaml with the programs that each service with "action: learn" ran.
Health checks, hooks and exec sessions are left out. Review the list before you commit it.

Exit codes: 0 success, 2 error.`,
		Example: "  gitopsctl policy learned shop",
		Args:    cobra.MaximumNArgs(1),
		RunE: c.reading(func(ctx context.Context, args []string) error {
			learned, err := api.ListLearnedPrograms.Call(ctx, c.daemon(), api.StackQuery{Stack: strings.Join(args, "")})
			if err != nil {
				return err
			}
			if c.structured() {
				return c.printData(learned)
			}
			fmt.Fprintln(c.out, "services:")
			for _, l := range learned {
				fmt.Fprintf(c.out, "  %s:\n", report.CleanLine(l.Service))
				if l.Incomplete != "" {
					fmt.Fprintf(c.out, "    # Incomplete: %s\n", report.CleanLine(l.Incomplete))
				}
				fmt.Fprintln(c.out, "    programs:")
				for _, program := range l.Programs {
					fmt.Fprintf(c.out, "      - %q\n", program)
				}
			}
			return nil
		}),
	}
}
